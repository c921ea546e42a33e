"""Tests for what a split or an invitation does if the node already has, or once had, a replica of the new shard."""

import pytest
from msgspec.structs import replace

from cluster.node.core.node_metadata import ReplicaRecord
from cluster.node.core.replicas.lifecycle import STRAYS_MAX, Vacancy
from cluster.raft.messages import AppendEntries, Configuration, RequestVote, Run
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.shard.map.map import Shard, Split
from cluster.shard.messages.ready import AbsentItem, InviteItem, RaftItem
from cluster.shard.recovery.sources import TERMS_SKIPPED
from cluster.shard.recovery.surveys import Continuation, Extent
from cluster.shard.split import Child
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from tests.node.core.replicas.single_steps import (
    SHARD,
    confirms,
    elect,
    lose_log,
    read_numbers,
    restart,
    take_sent,
    write_tallies,
)

STAYS, LEAVES = sorted("ab", key=lambda key: key_hash("tally", key))
AT = key_hash("tally", LEAVES)
CHILD = Shard(2, AT, HASH_SPACE, 1, ())
FIRST = Configuration((1, 2, 3), highest=3, places=((1, "n1"), (2, "n2"), (3, "n3")))

RECORDS = {
    "a new child": (None, True, False, (1, 1, 0, 4)),
    "a child whose recovery has begun": (None, False, True, (4, 4, 1, 4)),
    "a child that ran here": ({"highest": 1}, True, False, (4, 4, 1, 4)),
    "a child that ran under later IDs": ({"highest": 8, "term": 6}, True, False, (9, 9, 1, 6)),
    "a child that was recovered too": ({"highest": 8, "term": TERMS_SKIPPED}, True, False, (4, 8, 1, TERMS_SKIPPED)),
    "a child that a leader has only reported": ({"highest": 1, "lost": 1, "reported": 1}, True, False, (1, 1, 0, 4)),
    "a parent that was never recovered": ({"highest": 8}, False, False, (1, 8, 0, 4)),
}
"""The node's earlier record, whether the parent was recovered, whether a plan ends the child, and the new record."""


def test_a_split_never_recreates_a_voter_that_may_have_made_promises(monkeypatch):
    _, node = elect(1)
    replica_set, parent = node.core.replica_set, node.core.replicas[SHARD]
    for number, (case, (known, is_recovered, is_ending, expected)) in enumerate(RECORDS.items(), 2):
        child = replace(CHILD, shard=number)
        if known is not None:
            replica_set.registry.save(replace(ReplicaRecord(child, 0, 0, Configuration(())), **known))
            node.core.liveness.refuse(number)
        if is_ending:
            replica_set.recovery.bar(frozenset(), [Continuation(number, 0, 0, 0, Extent(0, 9, 9), ())])
        monkeypatch.setattr(type(parent.raft), "configuration", replace(FIRST, recovered=(1,) * is_recovered))

        parent.child = Child(Split(SHARD, AT, number), child, 1, FIRST, 4, False)
        parent.interval_changed = True
        replica_set.lifecycle.record_split(parent)

        record, opening = replica_set.registry.records[number], replica_set.registry.opening[number]
        assert (record.replica, record.highest, record.lost, record.term) == expected, case
        assert (opening.replica, opening.term) == (record.replica, record.term), case
        assert confirms(node, record.term, number) == (not record.lost), case


@pytest.mark.parametrize(
    ("nodes", "is_salvageable", "fenced", "expected"),
    [
        (3, True, (), Vacancy.TAKEN),
        (3, False, (), Vacancy.PENDING),
        (3, False, ("n3",), Vacancy.FREE),
        (1, False, (), Vacancy.FREE),
    ],
)
def test_a_lost_replica_makes_way_for_a_split_only_if_its_shard_no_longer_counts_on_it(nodes, is_salvageable, fenced, expected):
    world, *_ = elect(nodes)
    node = world.nodes["n1"]
    for other in world.others(node):
        other.crash()
    replica_set = node.core.replica_set
    assert replica_set.lifecycle.vacate(9) is Vacancy.FREE
    lose_log(node)
    if not is_salvageable:
        node.engine.corrupt(Family.META, keys.term_start(SHARD, 1), b"rotten")
    replica_set.recovery.bar(frozenset(fenced))

    assert replica_set.lifecycle.vacate(SHARD) is (expected if is_salvageable else Vacancy.PENDING)
    world.run(20)

    assert replica_set.lifecycle.vacate(SHARD) is expected
    assert replica_set.recovery.reserved == ([SHARD] if expected is Vacancy.FREE else [])


def test_a_new_replica_handles_the_last_message_that_preceded_it_unless_that_was_displaced():
    world, node = elect(1)
    lifecycle = node.core.replica_set.lifecycle
    shards = range(10, 11 + STRAYS_MAX)
    lifecycle.on_stray("n2", RaftItem(SHARD, 2, 0, RequestVote(7, 0, 0, False)))
    for shard in (shards[1], *shards[:1], *shards[2:-1], shards[1], shards[-1]):
        lifecycle.on_stray("n2", RaftItem(shard, 2, 5, AppendEntries(7, 0, 0, 1, [Run(1, 7, [b""])])))
    assert {item for _, item in take_sent(node, AbsentItem)} == {AbsentItem(shard, 5) for shard in shards}
    world.send = lambda *frame: True

    for shard, replica in zip(shards, (5, 5, 5, 6), strict=False):
        lifecycle.create(InviteItem(replace(CHILD, shard=shard), replica, 4), world.now_ms)
    node.turn()

    rafts = [node.core.replicas[shard].raft for shard in shards[:4]]
    assert [(raft.term == 7, raft.last_index) for raft in rafts] == [(False, 0), (True, 0), (True, 0), (False, 0)]


@pytest.mark.parametrize("obstacle", ["a restart", "an erased replica"])
def test_a_split_creates_its_child_with_all_documents_and_their_history(obstacle):
    world, node = write_tallies(STAYS, LEAVES)
    replica_set, parent = node.core.replica_set, node.core.replicas[SHARD]
    if obstacle == "an erased replica":
        replica_set.lifecycle.create(InviteItem(CHILD, 5, 0), world.now_ms)
        replica_set.registry.remove_empty(CHILD.shard, 0)

    world.tell_system("split", {"shard": SHARD, "at": AT})
    world.run_until(lambda: parent.stored.leaving is not None, 2_000)
    assert replica_set.registry.parents_of(CHILD.shard) == [parent]
    assert replica_set.registry.is_in_handover(SHARD)
    if obstacle == "a restart":
        replica_set, parent = restart(node), node.core.replicas[SHARD]
        assert replica_set.registry.is_in_handover(CHILD.shard)

    world.run_until(lambda: parent.stored.leaving is None and not node.core.metadata.current.shard_map.splits, 5_000)
    assert not replica_set.registry.is_in_handover(CHILD.shard)
    assert node.core.replicas[CHILD.shard].stored.lacking is None
    assert read_numbers(node, STAYS) == read_numbers(node, LEAVES) == [0, 1]
    world.run(300)
    assert replica_set.splits.deadline_ms == float("inf")
