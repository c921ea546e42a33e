"""Tests for operator-initiated recovery from a surviving replica after a shard has permanently lost its quorum."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from chaos.sim.bare_admin import run_command
from cluster.errors import (
    InvalidRequest,
    LossIncomplete,
    NodeAlive,
    NothingSurvives,
    QuorumStands,
    StaleConfiguration,
    StorageDamaged,
    UnknownNode,
    UnknownShard,
)
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_KEY, SYSTEM_SHARD, SYSTEM_SPACE, LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.node.admin.shards import recovery as admin_recovery
from cluster.node.core.config import CoreConfig
from cluster.raft.lineage import TIMELINE_MAX
from cluster.shard.compaction import CompactionConfig
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.shard.map.map import Shard
from cluster.shard.map.nodes import MembershipState, find
from cluster.shard.messages.ready import InviteItem, RaftItem
from cluster.shard.model.document import decode_record
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.shard.persistence.split_data import SplitCleanup
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.recovery.plan import Origin
from cluster.shard.system.program import OPERATOR
from cluster.tools.admin.recovery_messages import fields_of
from tests.node.core.recoveries import command, go_on, names, planned, recover, recovered_epoch, surveys
from tests.node.core.replicas.losses import listed, lose, lose_store
from tests.node.core.world import World, failure_of, tallies
from tests.seeds import thinned

pytestmark = pytest.mark.slow

SHARD = ShardId(1)


def written(nodes: int = 3, **more: object) -> World:
    """A cluster with a few documents that have two numbers each."""
    world, client = tallies(nodes=nodes, shards=2, registry=True, **more)
    for key in "abcdef":
        assert client.insist(Kind.CREATE, key).failure is None
        for amount in (1, 2):
            assert client.insist(Kind.SEND, key, "add", {"amount": amount}).failure is None
    world.run(100)
    return world


def bereft() -> World:
    """A cluster of three that has lost n2 and n3."""
    world = written()
    lose(world, "n2", "n3")
    return world


def test_a_cluster_of_three_recovers_from_the_last_node() -> None:
    world = bereft()
    plan = recover(world, "n2", "n3")
    assert [each.shard for each in plan.shards] == [0, 1, 2]
    assert {each.source for each in plan.shards} == {"n1"}
    client = world.client("n1")
    assert listed(client) == {key: (recovered_epoch(world, key), 3) for key in "abcdef"}, "nobody has loaded them since"
    for key in "abcdef":
        answer = client.insist(Kind.READ, key)
        assert answer.payload == b'{"numbers":[0,1,2]}'
        assert (answer.epoch, answer.index) == (recovered_epoch(world, key), 3)
        assert client.insist(Kind.SEND, key, "add", {"amount": 3}).index == 4


@pytest.mark.parametrize("ahead", [0, 100])
def test_the_map_follows_a_recovery_whose_record_is_lost(ahead: int) -> None:
    """Log indexes of different timelines are not comparable."""
    world = written()
    fork = world.leader_of(SHARD).core.replicas[SHARD].raft.last_index + 1
    stale = world.leader_of(SHARD).core.routing.map.shard(SHARD).replicas
    world.tell_system("place", {"shard": SHARD, "configured": fork + ahead, "replicas": stale})
    world.run(100)
    lose(world, "n2", "n3")
    recover(world, "n2", "n3", only=frozenset({SYSTEM_SHARD}))
    go_on(world, next(each for each in planned(world, "n2", "n3").shards if each.shard == SHARD))
    core = world.leader_of(SHARD).core
    world.run_until(lambda: [place.node for place in core.routing.map.shard(SHARD).replicas] == ["n1"])
    assert core.routing.map.shard(SHARD).configured == fork


def test_writes_only_on_lost_nodes_are_gone_and_the_new_history_is_distinguishable() -> None:
    """Positions are not comparable across a recovery, so a position of another epoch is refused."""
    world = written()
    world.cut_off("n1")
    world.run(2_000)
    lucky = world.client("n2")
    assert lucky.insist(Kind.SEND, "a", "add", {"amount": 77}).index == 4
    assert lucky.insist(Kind.CREATE, "unseen").epoch == 1
    assert lucky.insist(Kind.SEND, "unseen", "add", {"amount": 77}).index == 2
    lose(world, "n2", "n3")
    world.cut.clear()
    recover(world, "n2", "n3")
    client = world.client("n1")
    assert client.insist(Kind.READ, "a").payload == b'{"numbers":[0,1,2]}'
    watch = client.submit(Kind.WATCH, "a", "", None, epoch=1, index=4, credit=1 << 20)
    world.run_until(lambda: any(delta.watch == watch for delta in client.deltas))
    first = next(delta for delta in client.deltas if delta.watch == watch)
    assert first.reset
    assert (first.epoch, first.index) == (recovered_epoch(world, "a"), 3)
    assert client.insist(Kind.READ, "unseen").failure.reason == "UNKNOWN_DOCUMENT"  # type: ignore[union-attr]
    assert client.insist(Kind.CREATE, "unseen").epoch == recovered_epoch(world, "unseen")


def test_a_session_resumes_from_the_survivors_state() -> None:
    """A command that survived does not run again. One that is lost is a gap in the session, and the client sends it again."""
    world = written()
    session = bytes(range(16))
    more = {"session": session, "acked_through": 0}
    client = world.client("n1")
    first = client.insist(Kind.SEND, "a", "add", {"amount": 10}, sequence=1, **more)
    world.run(100)
    world.cut_off("n1")
    world.run(2_000)
    assert world.client("n2").insist(Kind.SEND, "a", "add", {"amount": 11}, sequence=2, **more).failure is None
    lose(world, "n2", "n3")
    world.cut.clear()
    recover(world, "n2", "n3")
    client = world.client("n1")
    assert client.insist(Kind.SEND, "a", "add", {"amount": 10}, sequence=1, **more).payload == first.payload
    gap = failure_of(client.call(Kind.SEND, "a", "add", {"amount": 12}, sequence=3, **more))
    assert (gap.reason, gap.details["expected"]) == ("SEQUENCE_GAP", "2")
    assert client.insist(Kind.SEND, "a", "add", {"amount": 11}, sequence=2, **more).failure is None
    assert client.insist(Kind.READ, "a").payload == b'{"numbers":[0,1,2,10,11]}'


def test_lost_nodes_that_return_are_notified_and_elect_no_leader() -> None:
    """They are the old majority, and would serve the old documents."""
    world = bereft()
    recover(world, "n2", "n3")
    returned = [world.nodes[NodeId(name)] for name in ("n2", "n3")]
    for node in returned:
        node.boot()
    world.run_until(lambda: all(node.core.fenced for node in returned), within_ms=200)
    assert all("permanently lost" in node.core.fenced for node in returned)
    assert not any(replica.leads for node in returned for replica in node.core.replicas.values())
    assert world.client("n1").insist(Kind.SEND, "a", "add", {"amount": 3}).index == 4


def test_a_majority_that_continued_elsewhere_cannot_affect_the_survivor() -> None:
    """The operator was wrong: the nodes were only cut off. Their shards continued without the survivor, in higher terms and
    with newer decisions.
    """
    world = written()
    away = {NodeId("n2"), NodeId("n3")}
    world.cut |= {pair for name in away for pair in ((NodeId("n1"), name), (name, NodeId("n1")))}
    for name in away:
        world.nodes[NodeId("n1")].core.network.on_disconnected(name, False, world.now_ms)
    world.run(2_000)
    other = world.client("n2")
    for _ in range(5):
        assert other.insist(Kind.SEND, "a", "add", {"amount": 77}).failure is None
    for _ in range(3):
        world.tell_system_at("n2", "placement", {"replication_factor": world.random.randint(1, 7)})
    plan = planned(world, "n2", "n3", seen_by=["n1"])
    first = world.nodes[NodeId("n1")]
    first.core.replica_set.recovery.bar(frozenset(away))
    for each in plan.shards:
        go_on(world, each)
    world.tell_system_at("n1", "recover", plan.record("alice@acme", "they do not answer"))
    shard_map, decided = first.core.routing.map, first.core.metadata.current
    replicas = {shard: replica.replica for shard, replica in first.core.replicas.items()}
    world.cut.clear()
    for name in away:
        first.core.network.on_connected(name, world.now_ms)
        world.nodes[name].core.network.on_connected(NodeId("n1"), world.now_ms)
    world.run(3_000)
    assert all(world.nodes[name].core.fenced for name in away)
    assert (first.core.routing.map, first.core.metadata.current) == (shard_map, decided)
    assert {shard: replica.replica for shard, replica in first.core.replicas.items() if replica.serves} == replicas
    assert world.client("n1").insist(Kind.READ, "a").payload == b'{"numbers":[0,1,2]}'


@pytest.mark.parametrize("steps", thinned(range(7), 3))
def test_an_interrupted_recovery_command_can_be_rerun(steps: int) -> None:
    world = bereft()
    recover(world, "n2", "n3", steps=steps)
    recover(world, "n2", "n3")
    first = world.nodes[NodeId("n1")]
    assert [shard for shard, each in sorted(first.core.replicas.items()) if each.serves] == [0, 1, 2]
    assert planned(world, "n2", "n3").done
    assert all(find(first.core.metadata.current.nodes, name).standing is MembershipState.REMOVED for name in ("n2", "n3"))  # type: ignore[union-attr]
    kept = first.core.metadata.current.recoveries
    assert {row.shard for each in kept for row in each.shards} == {0, 1, 2}
    assert first.core.metadata.current.version > EPOCHS_SKIPPED


@pytest.mark.parametrize("reopened", [False, True])
def test_a_second_run_waits_for_a_shard_that_the_first_has_just_recovered(reopened: bool) -> None:
    world = bereft()
    first = world.nodes[NodeId("n1")]
    recover(world, "n2", "n3", steps=3)
    for order in planned(world, "n2", "n3").shards:
        first.core.replica_set.recovery.recover(order, world.now_ms)
    if reopened:
        world.run_until(lambda: len(first.core.replicas) == 3)
    assert run_command(command(world, "n2", "n3").plan(), world.run).done
    assert [shard for shard, each in sorted(first.core.replicas.items()) if each.serves] == [0, 1, 2]


def test_all_shards_of_one_run_continue_in_the_timeline_of_its_plan() -> None:
    """A restore in the same second takes the next timeline."""
    world = bereft()
    timeline = recover(world, "n2", "n3").shards[0].timeline
    assert {each.raft.configuration.lineage.timeline for each in world.nodes[NodeId("n1")].core.replicas.values()} == {timeline}


def test_a_resumed_recovery_exceeds_the_highest_timeline_that_a_survivor_has_accepted() -> None:
    world = bereft()
    core = world.nodes[NodeId("n1")].core
    core.replica_set.recovery.bar(names("n2"), timeline=70)
    core.replica_set.recovery.bar(names("n2", "n3"), timeline=50)
    request = {"lost": ["n2"], "has_plan": True, "line": TIMELINE_MAX}
    with pytest.raises(InvalidRequest, match="timeline number"):
        run_command(admin_recovery.bar_nodes(SimpleNamespace(core=core), request), world.run)
    recover(world, "n2", "n3")
    assert {each.raft.configuration.lineage.timeline for each in core.replicas.values()} == {71}


def test_a_survivor_that_restarts_in_the_middle_continues_alone() -> None:
    world = bereft()
    plan = planned(world, "n2", "n3")
    first = world.nodes[NodeId("n1")]
    first.core.replica_set.recovery.bar(names("n2", "n3"))
    for each in plan.shards:
        first.core.replica_set.recovery.recover(each, world.now_ms)
    first.driver.carry_out(first.core.step(world.now_ms, world.wall_ms))
    first.crash(lose_unsynced=False)
    first.boot()
    world.run_until(lambda: all(replica.serves for replica in first.core.replicas.values()))
    assert first.core.context.barred == names("n2", "n3")
    assert world.client("n1").insist(Kind.READ, "a").epoch == EPOCHS_SKIPPED + 1


def test_a_shard_that_is_recovered_right_after_a_split_can_be_split_again(monkeypatch: pytest.MonkeyPatch) -> None:
    world = written()
    node = world.nodes[NodeId("n1")]
    start, end = node.core.replicas[SHARD].cache.interval
    with monkeypatch.context() as nothing_is_cleared:
        nothing_is_cleared.setattr(SplitCleanup, "step", lambda *_: False)
        world.tell_system("split", {"shard": SHARD, "at": (start + end) // 2})
        world.run_until(lambda: node.core.replicas[SHARD].stored.leaving is not None)
        world.run_until(lambda: not node.core.metadata.current.shard_map.splits)  # type: ignore[union-attr]
        lose(world, "n2", "n3")
        recover(world, "n2", "n3")
    world.run_until(lambda: node.core.replicas[SHARD].stored.leaving is None)
    world.tell_system("split", {"shard": SHARD, "at": (start * 3 + end) // 4})
    world.run_until(lambda: len(node.core.replicas) == 5)


def bereft_in_a_split(survivor: str) -> tuple[World, list[str]]:
    """All nodes but one are lost when that has the entry of a split, and has not applied it. Also returns who leaves."""
    world, client = tallies(*"abcdef", nodes=4, shards=1, registry=True)
    if survivor == "n4":
        world.leader_of(SHARD).core.replica_set.changes.move_step(
            SHARD, NodeId("n2"), NodeId("n4"), world.now_ms
        )  # it only learns
    node = world.nodes[NodeId(survivor)]
    if node is world.leader_of(SHARD):
        node.core.replica_set.changes.transfer(SHARD, NodeId("n2"), world.now_ms)
    world.run(500)
    replica, at = node.core.replicas[SHARD], sorted(key_hash("tally", key) for key in "abcdef")[3]
    before = replica.raft.last_index
    client.submit(Kind.SEND, SYSTEM_KEY, "split", {"shard": SHARD, "at": at}, space=SYSTEM_SPACE, principal=str(OPERATOR))
    world.run_until(lambda: replica.raft.last_index > before)
    world.cut_off(survivor)
    node.inbox.clear()
    lose(world, *[other.name for other in world.others(node)])
    assert replica.applied == before
    return world, [key for key in "abcdef" if key_hash("tally", key) >= at]


@pytest.mark.parametrize("survivor", ["n1", "n4"], ids=["voter", "learner"])
def test_a_survivor_finishes_a_split_and_keeps_the_documents_that_leave(survivor: str) -> None:
    """Under its new ID it is not a member of the new shard, but it has the only copy of these documents."""
    world, leaving = bereft_in_a_split(survivor)
    lost = [name for name in world.names if name != survivor]
    recover(world, *lost)
    assert world.nodes[NodeId(survivor)].core.replicas[ShardId(2)].serves
    assert planned(world, *lost).done
    for key in leaving:
        assert world.client(survivor).insist(Kind.SEND, key, "add", {"amount": 1}).failure is None


def test_a_reopening_survivor_rejects_invitations_for_ranges_it_will_split_off() -> None:
    """The new shard may have its majority elsewhere."""
    world, _ = bereft_in_a_split("n1")
    node, child = world.nodes[NodeId("n1")], Shard(ShardId(2), HASH_SPACE - 1, HASH_SPACE, 1, ())
    plan = planned(world, "n2", "n3", "n4")
    node.core.replica_set.recovery.bar(names("n2", "n3"))
    node.core.replica_set.recovery.recover(plan.shards[1], world.now_ms)
    node.core.replica_set.lifecycle.on_invite(NodeId("n4"), InviteItem(child, ReplicaId(7), Term(5)), world.now_ms)
    assert child.shard not in node.core.replicas


def test_a_split_that_the_system_shards_survivor_missed_is_added_to_the_map() -> None:
    """Otherwise no node would find the new shard after a restart, and its ID would be reused."""
    world, _ = tallies(*"abcdef", shards=1, registry=True)
    node, child = world.others(world.leader_of(SYSTEM_SHARD), world.leader_of(SHARD))[0], ShardId(2)
    lost = [other.name for other in world.others(node)]
    rows = node.core.network.inbox.rows
    late = rows[RaftItem]._replace(handle=lambda peer, item, now_ms: item.shard and rows[RaftItem].handle(peer, item, now_ms))
    node.core.network.inbox.rows = {**rows, RaftItem: late}
    world.tell_system_at(lost[0], "split", {"shard": SHARD, "at": HASH_SPACE // 2})
    world.run_until(lambda: child in node.core.replicas)
    lose(world, *lost)
    recover(world, *lost)
    world.run_until(lambda: child in [each.shard for each in node.core.metadata.current.shard_map.shards], 5_000)


def test_a_recovery_is_answered_when_the_survivor_has_finished_its_split() -> None:
    world, _ = bereft_in_a_split("n1")
    node, lost = world.nodes[NodeId("n1")], ("n2", "n3", "n4")
    order = recover(world, *lost, steps=3).shards[1]
    context: Any = SimpleNamespace(core=node.core, loop=SimpleNamespace(wake=lambda: None), monotonic_ms=lambda: world.now_ms)

    async def wait_until(holds: Callable[[], bool]) -> None:
        world.run_until(holds)

    with mock.patch.object(admin_recovery, "wait_until", wait_until):
        asyncio.run(admin_recovery.recover_shard(context, {"recovery": fields_of(order)}))
    assert [each.shard for each in planned(world, *lost).shards] == [2]


def test_of_several_survivors_the_newest_log_counts_and_the_others_are_rebuilt_from_it() -> None:
    """Three of five voters are lost, and one of the remaining two has more entries."""
    world = written(5, replication_factor=5)
    behind = NodeId("n1")
    world.cut_off(behind)
    world.run(2_000)
    assert world.client("n2").insist(Kind.SEND, "a", "add", {"amount": 3}).failure is None
    world.run(100)
    lose(world, "n3", "n4", "n5")
    world.reconnect()
    plan = recover(world, "n3", "n4", "n5")
    assert {each.source for each in plan.shards if each.shard == world.nodes[behind].core.routing.shard_of("tally", "a")} == {
        "n2"
    }
    assert world.client("n1").insist(Kind.READ, "a").payload == b'{"numbers":[0,1,2,3]}'
    world.run_until(lambda: all(len(world.holders(ShardId(shard))) == 1 for shard in (1, 2)))


@pytest.mark.extended
@pytest.mark.parametrize(
    "compaction", [CompactionConfig(), CompactionConfig(every_entries=6, kept_entries=2, lagging_entries=4)]
)
def test_a_recovered_shard_gets_its_replicas_back_and_they_agree(compaction: CompactionConfig) -> None:
    """New replicas either replay the entry of the recovery, or get a state from after it. Some documents change before the
    entry, some after it, and some never.
    """
    rules = PlacementRules(dead_after_ms=4_000.0, warm_up_ms=2_000.0, balance_after_ms=3_000.0)
    world = written(5, core=CoreConfig(placement=rules), compaction=compaction)
    lose(world, "n2", "n3")
    plan = recover(world, "n2", "n3")
    assert {each.shard for each in plan.shards} == {1, 2}  # every node has the system shard
    client = world.client("n1")
    for key in "ab":
        assert client.insist(Kind.SEND, key, "add", {"amount": 3}).epoch == EPOCHS_SKIPPED + 1
    world.run_until(lambda: all(len(world.holders(ShardId(shard))) == 3 for shard in (1, 2)), within_ms=60_000)
    assert client.insist(Kind.SEND, "c", "add", {"amount": 3}).epoch == EPOCHS_SKIPPED + 1
    assert client.insist(Kind.CREATE, "new").epoch == EPOCHS_SKIPPED + 1
    world.run(3_000)
    for key in ("a", "b", "c", "d", "e", "f", "new"):
        records = world.records(key)
        assert len(records) == 3
        assert len(set(records)) == 1
        assert decode_record(records[0]).epoch == EPOCHS_SKIPPED + 1
    for node in world.nodes.values():
        if node.up:  # and once more from what is on the disk
            node.crash()
            node.boot()
    world.run_until(world.settled)
    world.run(500)
    for key in "adf":
        assert len(set(world.records(key))) == 1
        assert decode_record(world.records(key)[0]).epoch == EPOCHS_SKIPPED + 1


# -- refusals: nothing is changed -------------------------------------------------------------------------------------------


def unchanged(world: World) -> tuple[object, ...]:
    return tuple(
        (node.core.context.barred.copy(), {shard: replica.replica for shard, replica in node.core.replicas.items()})
        for node in world.nodes.values()
        if node.up
    )


def test_a_responding_node_cannot_be_declared_lost() -> None:
    world = written()
    lose(world, "n2")
    before = unchanged(world)
    with pytest.raises(NodeAlive, match="n3 is not lost: it is responding"):
        planned(world, "n2", "n3")
    with pytest.raises(NodeAlive, match="n3 is not lost: n1 can still reach it"):
        planned(world, "n2", "n3", seen_by=["n1"])
    with pytest.raises(NodeAlive, match="n3 is not lost"):
        world.nodes[NodeId("n1")].core.replica_set.recovery.bar(names("n2", "n3"))
    assert unchanged(world) == before


def test_a_shard_with_its_quorum_is_not_recovered() -> None:
    world = written()
    lose(world, "n3")
    with pytest.raises(QuorumStands, match="every shard has a majority"):
        planned(world, "n3")
    with pytest.raises(QuorumStands, match="shard 1 has a majority of its voters: n1, n2"):
        planned(world, "n3", only=frozenset({SHARD}))


def test_a_node_rejects_a_recovery_that_contradicts_its_own_state() -> None:
    """Plans are made on another node and may be outdated."""
    world = bereft()
    plan = planned(world, "n2", "n3")
    first = world.nodes[NodeId("n1")]
    before = unchanged(world)
    with pytest.raises(QuorumStands):
        first.core.replica_set.recovery.recover(plan.shards[1], world.now_ms)  # nobody is barred yet
    first.core.replica_set.recovery.bar(names("n2", "n3"))
    late = next(each for each in plan.shards if each.shard == SHARD)
    first.core.replica_set.recovery.recover(late, world.now_ms)
    world.run_until(lambda: SHARD in first.core.replicas and first.core.replicas[SHARD].serves)
    first.core.replica_set.recovery.recover(late, world.now_ms)  # a repeat changes nothing
    assert first.core.replicas[SHARD].serves
    other = next(each for each in plan.shards if each.shard == 2)
    with pytest.raises(StaleConfiguration):
        first.core.replica_set.recovery.recover(
            dataclasses.replace(other, last_index=LogIndex(other.last_index + 1)), world.now_ms
        )
    assert unchanged(world)[0][1][ShardId(2)] == before[0][1][ShardId(2)]  # type: ignore[index]


def test_a_recovery_must_name_every_silent_node() -> None:
    world = bereft()
    with pytest.raises(LossIncomplete, match="shard 0 is also missing n3: start it"):
        planned(world, "n2")


def test_a_voter_that_has_stopped_voting_is_named_and_not_counted() -> None:
    world = written()
    lose(world, "n3")
    second = world.nodes[NodeId("n2")]
    second.core.replicas[SHARD].silence(StorageDamaged("its log contradicts the leader"), second.core._turn)
    world.run(1_000)
    before = unchanged(world)
    with pytest.raises(LossIncomplete, match=r"shard 1 has no majority .* contradicts the leader.*: restart n2"):
        recover(world, "n3")
    assert unchanged(world) == before
    second.crash(lose_unsynced=False)
    second.boot()
    key = next(key for key in "abcdef" if world.shard_of(key) == SHARD)
    assert world.client("n1").insist(Kind.SEND, key, "add", {"amount": 3}).index == 4


def test_unknown_nodes_and_shards_are_refused() -> None:
    world = bereft()
    with pytest.raises(UnknownNode):
        planned(world, "n2", "n3", "n9")
    with pytest.raises(UnknownShard):
        planned(world, "n2", "n3", only=frozenset({ShardId(9)}))


def test_a_shard_without_survivors_is_reported_dead() -> None:
    """Six nodes with three copies of each shard: shard 1 is on n1, n2 and n3."""
    world = written(6)
    lose(world, "n1", "n2", "n3")
    plan = planned(world, "n1", "n2", "n3")
    assert plan.dead == (SHARD,)
    origins = [(SYSTEM_SHARD, Origin.SURVIVOR), (SHARD, Origin.NOTHING), (2, Origin.SURVIVOR)]
    assert [(each.shard, each.origin) for each in plan.shards] == origins
    with pytest.raises(NothingSurvives):
        planned(world, "n1", "n2", "n3", only=frozenset({SHARD}))


def test_a_replica_that_could_not_serve_is_skipped_for_a_better_one() -> None:
    world = written(5, replication_factor=5)
    lose(world, "n3", "n4", "n5")
    newest = next(each.source for each in planned(world, "n3", "n4", "n5").shards if each.shard == SHARD)
    replica = world.nodes[newest].core.replicas[SHARD]
    replica.health = replica.health.after(HealthEvent.STATE_UNREADABLE, "a record does not open")
    chosen = next(each for each in planned(world, "n3", "n4", "n5").shards if each.shard == SHARD)
    assert chosen.source != newest
    for survey in surveys(world, names("n3")):
        replica = world.nodes[survey.node].core.replicas[SHARD]
        replica.health = replica.health.after(HealthEvent.STATE_UNREADABLE, "a record does not open")
    with pytest.raises(NothingSurvives, match="a record does not open"):
        planned(world, "n3", "n4", "n5")


@pytest.mark.parametrize("damaged", ["log", "store"])
def test_a_voter_that_has_lost_its_log_does_not_count_toward_a_majority(damaged: str) -> None:
    world = written()
    lose(world, "n3")
    second = world.nodes[NodeId("n2")]
    if damaged == "log":
        second.core.replica_set.lost_logs.found[SHARD] = "an entry is missing"
    else:
        lose_store(second)
        second.boot()
    world.run(3_000)
    assert SHARD in [each.shard for each in recover(world, "n3").shards]
    for key in "abcdef":
        assert world.client("n1").insist(Kind.READ, key).payload == b'{"numbers":[0,1,2]}'
