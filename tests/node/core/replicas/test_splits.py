"""Tests that shard splits under load lose and duplicate nothing, whichever node fails at any step."""

from __future__ import annotations

import json

import msgspec
import pytest

from cluster.errors import StorageDamaged
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, DocumentId, ReplicaId, ShardId, Term
from cluster.node.core import node_metadata
from cluster.node.core.node_metadata import ReplicaRecord
from cluster.node.core.peers.lanes import Lane
from cluster.raft.events import Read
from cluster.raft.messages import Configuration
from cluster.shard.map.hashing import key_hash
from cluster.shard.messages.ready import InviteItem, MetadataReply, RaftItem, SnapshotOpening
from cluster.shard.model.entries import is_cut
from cluster.shard.persistence import split_data
from cluster.shard.persistence.history_truncation import HistoryTruncator
from cluster.shard.persistence.split_data import NO_HEIR
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core.actors import go_on
from tests.node.core.moving import move
from tests.node.core.replicas.losses import lose_store
from tests.node.core.replicas.splitting import (
    AT,
    CHILD,
    KEYS,
    LEAVES,
    PARENT,
    STAYS,
    divided,
    finish,
    load,
    split_at_one_node,
    started,
)
from tests.node.core.world import SHORT_LOGS, SimulatedNode, World, failure_of, tallies

pytestmark = pytest.mark.slow


def split(world: World) -> None:
    """Split the shard, and wait until the running nodes are done with it."""
    world.tell_system("split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: divided(world))


def test_a_split_under_load_loses_nothing() -> None:
    world, _ = started()
    writers, watchers, actors = load(world)
    go_on(world, actors, 50)
    world.tell_system("split", {"shard": PARENT, "at": AT})
    go_on(world, actors, 200)
    finish(world, writers, watchers)
    routing = world.nodes[next(iter(world.nodes))].core.routing
    assert {key: routing.shard_of("tally", key) for key in (STAYS, LEAVES)} == {STAYS: PARENT, LEAVES: CHILD}


def test_a_listing_across_a_split_returns_every_document_once() -> None:
    world, client = started()
    listed: list[str] = []
    token = b""
    for page in range(len(KEYS)):
        answer = client.insist(Kind.LIST, "", "", token, credit=2)
        assert answer.failure is None, answer.failure
        found = msgspec.json.decode(answer.payload)
        listed += [document["key"] for document in found["documents"]]
        token = found["next_page_token"].encode()
        if page == 1:
            split(world)
        if not token:
            break
    assert sorted(listed) == sorted(KEYS)


def test_a_listing_continues_at_a_gateway_that_is_unaware_of_a_split() -> None:
    world, client = started()
    behind = world.others(client.node)[-1]
    world.cut_off(behind.name)
    world.run(2_000)
    assert client.decide("split", shard=PARENT, at=AT).failure is None
    world.run_until(lambda: client.node.core.routing.map.get(CHILD) is not None)
    first = client.result(Kind.LIST, "", "", b"")
    world.reconnect()
    second = world.client(behind.name).result(Kind.LIST, "", "", first["next_page_token"].encode())
    assert sorted(document["key"] for page in (first, second) for document in page["documents"]) == sorted(KEYS)
    for wrong in (b"5:", b"x:"):
        assert failure_of(client.insist(Kind.LIST, "", "", wrong)).reason == "INVALID_REQUEST"


def test_a_replica_that_is_offline_during_a_split_applies_it_on_rejoining() -> None:
    world, client = started()
    follower = next(node for node in world.nodes.values() if not node.core.replicas[PARENT].leads and node is not client.node)
    follower.crash()
    split(world)
    follower.boot()
    world.run_until(lambda: divided(world))
    for key in KEYS:
        world.run_until(lambda key=key: len(set(world.records(key))) == 1 and len(world.records(key)) == 3)
    assert follower.core.replicas.keys() == client.node.core.replicas.keys()


def blank_follower(world: World) -> SimulatedNode:
    """A node whose lost store was replaced, and that has its replicas again."""
    node = next(node for node in world.nodes.values() if not node.core.replicas[PARENT].leads)
    old = dict(node.core.replicas)
    lose_store(node)
    node.boot()
    world.run_until(lambda: node.core.replicas.keys() == old.keys() and not node.core.replica_set.registry.lost)
    return node


def test_a_node_that_once_lost_its_store_carries_out_a_split_later_than_the_others() -> None:
    """The new shard's leader must not mistake the replica that the split will create for a lost one."""
    world, _ = started()
    late = blank_follower(world)
    late.crash()
    split(world)
    late.boot()
    while CHILD not in late.core.replicas:
        assert CHILD not in late.core.replica_set.registry.lost
        world.run(1)
    world.run_until(lambda: divided(world))
    assert late.core.replicas[CHILD].replica == late.core.replicas[PARENT].replica


def test_a_split_creates_a_replica_that_was_recorded_as_lost_before() -> None:
    """Release 0.1.0 made such records."""
    world, _ = started()
    late = blank_follower(world)
    replica = late.core.replicas[PARENT].replica
    late.crash()
    split(world)
    child = world.leader_of(CHILD).core.replicas[CHILD]
    batch = Batch()
    record = ReplicaRecord(
        child.shard, ReplicaId(0), replica, Configuration(()), child.raft.term, lost=replica, why="all of it is lost"
    )
    node_metadata.remember_held(batch, record)
    late.engine.write(batch)
    late.engine.sync()
    late.boot()
    assert CHILD in late.core.replica_set.registry.lost
    world.run_until(lambda: divided(world) and not late.core.replica_set.registry.lost)
    for key in KEYS:
        world.run_until(lambda key=key: len(set(world.records(key))) == 1 and len(world.records(key)) == 3)


def test_history_moves_with_its_document() -> None:
    world, client = started()
    for amount in range(5):
        client.insist(Kind.SEND, LEAVES, "add", {"amount": amount})
    split(world)
    client.insist(Kind.SEND, LEAVES, "add", {"amount": 7})
    for node in world.nodes.values():
        rows = node.core.replicas[CHILD].stored.history.read(DocumentId("tally", LEAVES), 1, 1, 100)
        assert sum(count for _, count, _ in rows) == 7
        assert node.core.replicas[PARENT].stored.history.earliest_index(DocumentId("tally", LEAVES), 1) is None


MANY = [f"many{number}" for number in range(150)]
"""To hand over their histories takes more than a second."""


def handing_over(nodes: int, monkeypatch: pytest.MonkeyPatch) -> World:
    """The shard map shows a split that took all documents, and most of their histories are still with the old shard."""
    monkeypatch.setattr(split_data, "SLICE_ROWS", 1)
    world, client = tallies(nodes=nodes, shards=1)
    client.submit_all(*[client.operation(Kind.CREATE, key) for key in MANY])
    world.run_until(lambda: len(client.replies) >= len(MANY))
    world.tell_system("split", {"shard": PARENT, "at": 1})
    caches = [node.core.metadata for node in world.nodes.values()]
    world.run_until(lambda: all((known := each.current.shard_map) and len(known.shards) == 3 for each in caches))
    return world


def with_history(node: SimulatedNode, shard: ShardId) -> set[str]:
    """The documents of which a node's disk has commands in a shard."""
    store = HistoryStore(node.engine, shard)
    return {key for key in MANY if store.first(DocumentId("tally", key)) is not None}


def test_a_new_shard_has_its_history_before_the_old_one_has_deleted_its_checkpoints(monkeypatch: pytest.MonkeyPatch) -> None:
    world = handing_over(1, monkeypatch)
    (node,) = world.holders(CHILD)
    world.run_until(lambda: node.core.replicas[CHILD].stored.lacking is None)
    assert with_history(node, CHILD) == set(MANY)
    assert node.core.replicas[PARENT].stored.clears


def test_a_slow_follower_copies_its_changed_documents_in_slices_before_it_splits(monkeypatch: pytest.MonkeyPatch) -> None:
    left, finish_copy = [], split_data.SplitStaging.finish

    def counted(staging, batch):
        left.append(len(staging.changed))
        finish_copy(staging, batch)

    monkeypatch.setattr(split_data.SplitStaging, "finish", counted)
    world, client = tallies(nodes=3, shards=1)
    client.submit_all(*[client.operation(Kind.CREATE, key) for key in MANY])
    world.run_until(lambda: len(client.replies) >= len(MANY))
    client.submit_all(*[client.operation(Kind.SEND, key, "add", {"amount": 1}) for key in MANY])
    world.run_until(lambda: len(client.replies) >= 2 * len(MANY))

    slow = world.others(world.leader_of(PARENT))[0]
    with monkeypatch.context() as paused:
        paused.setattr(slow.core.replica_set.splits, "_copy_slice", lambda *_: None)
        world.tell_system("split", {"shard": PARENT, "at": 1})
        world.run_until(lambda: (staging := slow.core.replicas[PARENT].split_staging) and staging.awaited)
    world.run_until(lambda: CHILD in slow.core.replicas)
    assert max(left) <= split_data.CHANGED_FEW


def test_history_follows_its_document_through_two_splits_in_a_row(monkeypatch: pytest.MonkeyPatch) -> None:
    """The new shard is split before it has received its history."""
    world, third = handing_over(3, monkeypatch), ShardId(3)
    world.tell_system("split", {"shard": CHILD, "at": AT})
    leader = world.leader_of(CHILD)
    late = world.others(leader)[0]
    late.crash(lose_unsynced=False)  # so it meets the second split in the middle of the first
    world.run_until(lambda: third in leader.core.replicas)
    late.boot()
    world.run(10_000)
    left = {key for key in MANY if key_hash("tally", key) >= AT}
    for node in world.nodes.values():
        assert with_history(node, third) == left
        assert with_history(node, CHILD) == set(MANY) - left
        assert node.core.replicas[third].stored.lacking is None


def test_no_history_is_handed_to_a_replica_that_has_left(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would stay on that disk forever, out of reach of erasures."""
    world = handing_over(4, monkeypatch)
    node = next(node for node in world.holders(CHILD) if node is not world.leader_of(CHILD))
    erase, node.core.replica_set.splits._erase = (
        node.core.replica_set.splits._erase,
        lambda shard, now_ms: None,
    )  # it is slower than the leader
    move(world, node.name, "n4", shard=CHILD)
    assert with_history(node, PARENT), "the replica leaves before it has all"
    node.core.replica_set.custody.retire(CHILD, Term(0), "a test")  # a notice of its removal would wait for the handover
    node.core.replica_set.splits._erase = erase
    world.run_until(lambda: PARENT in node.core.replicas and node.core.replicas[PARENT].stored.leaving is None)
    world.run_until(lambda: not node.core.replica_set.custody.copies())
    world.run(10)
    assert with_history(node, PARENT) == with_history(node, CHILD) == set()


def test_history_is_handed_over_after_a_truncation_point_received_from_a_peer() -> None:
    """The peer has deleted more history than this replica."""
    world, client = started()
    key = min(key for key in KEYS if key_hash("tally", key) >= AT)
    document, slow = DocumentId("tally", key), world.others(world.leader_of(PARENT))[0]
    client.result(Kind.SEND, key, "add", {"amount": 1})
    world.run(200)
    for node in world.others(slow):
        node.core.replica_set.save_records(None)
        node.turn()
        parent = node.core.replicas[PARENT]
        HistoryTruncator(parent.cache, parent.stored.history).cut(document, 1 << 50, node.core._turn.batch)
        node.core.replica_set.transfers._sending._chunk_bytes = 1
    for _ in range(3):
        client.result(Kind.SEND, key, "add", {"amount": 1})
    erase, slow.core.replica_set.splits._erase = (
        slow.core.replica_set.splits._erase,
        lambda shard, now_ms: None,
    )  # it has much to hand over
    world.tell_system("split", {"shard": PARENT, "at": AT})
    history = HistoryStore(slow.engine, CHILD)
    world.run_until(lambda: history.first(document) is not None)
    world.delay_ms = lambda sender, receiver, lane: 500.0 if lane is Lane.BULK else 0.0
    slow.core.replica_set.splits._erase = erase
    world.run_until(lambda: divided(world))
    rows = list(history.read(document, 1, 2, 99))
    assert [first for first, _, _ in rows] == [2, 3, 4, 5]
    assert is_cut(rows[0][2])
    assert history.earliest_index(document, 1) == 2


def test_a_copy_made_during_a_dispute_has_no_vote_after_a_split_and_a_restart() -> None:
    world, _ = started()
    node = world.others(world.leader_of(PARENT))[0]
    copied_through = node.core.replicas[PARENT].stored.copied_through = node.core.replicas[PARENT].applied
    split(world)
    node.crash(lose_unsynced=False)
    node.boot()
    assert node.core.replicas[CHILD].stored.copied_through == copied_through > 0


def damage_history(node: SimulatedNode, key: str) -> None:
    """Damage the commands of a document on disk."""
    prefix = keys.history_document(PARENT, DocumentId("tally", key))
    for at, _ in node.engine.scan(Family.HISTORY, prefix, keys.after_prefix(prefix)):
        node.engine.corrupt(Family.HISTORY, at, b"rotten")


def histories(node: SimulatedNode) -> dict[str, int]:
    """How many commands a node has of each document that moved."""
    store = node.core.replicas[CHILD].stored.history
    found = {key: store.read(DocumentId("tally", key), 1, 1, 100) for key in KEYS if key_hash("tally", key) >= AT}
    return {key: sum(count for _, count, _ in rows) for key, rows in found.items()}


def test_history_that_cannot_be_handed_over_comes_from_another_replica() -> None:
    """The records are whole, so the old shard goes on meanwhile."""
    world, _ = started()
    leader = world.leader_of(PARENT)
    damage_history(leader, LEAVES)
    split(world)
    assert leader.core.replicas[PARENT].serves
    assert [set(histories(node).values()) for node in world.nodes.values()] == [{1}, {1}, {1}]


@pytest.mark.parametrize("corrupt", [0, 1, 2])
def test_one_corrupt_row_does_not_cost_the_rest_of_a_history(corrupt: int) -> None:
    world, client = started()
    for _ in range(2):
        client.result(Kind.SEND, LEAVES, "add", {"amount": 1})
    world.run(200)
    document = DocumentId("tally", LEAVES)

    def rows(node: SimulatedNode, shard: ShardId) -> list[bytes]:
        prefix = keys.history_document(shard, document)
        return [key[len(prefix) :] for key, _ in node.engine.scan(Family.HISTORY, prefix, keys.after_prefix(prefix))]

    intact = rows(world.leader_of(PARENT), PARENT)
    lost = keys.history_document(PARENT, document) + intact.pop(corrupt)
    for node in world.nodes.values():  # so that no peer can make up for a wrong deletion
        node.engine.corrupt(Family.HISTORY, lost, b"rotten")
    world.tell_system("split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: not any(rows(node, PARENT) for node in world.nodes.values()))
    assert [rows(node, CHILD) for node in world.nodes.values()] == [intact] * 3


@pytest.mark.parametrize("when", ["it copies", "it erases"])
def test_damage_that_a_split_finds_in_an_idle_shard_is_repaired(when: str) -> None:
    """The repair does not wait for a client's request."""
    world, _ = started()
    world.run(10_000)
    leader = world.leader_of(PARENT)
    replica = leader.core.replicas[PARENT]
    key = keys.checkpoint(keys.checkpoints_prefix(PARENT, replica.cache.generation), DocumentId("tally", STAYS))
    if when == "it copies":
        leader.engine.corrupt(Family.RECORDS, key, b"rotten")
    world.tell_system("split", {"shard": PARENT, "at": AT})
    if when == "it erases":
        world.run_until(lambda: replica.stored.leaving is not None)
        leader.engine.corrupt(Family.RECORDS, key, b"rotten")
    world.run_until(lambda: replica.health.damaged)
    world.run_until(lambda: divided(world) and not leader.core.replicas[PARENT].health.damaged, 20_000)


def test_a_single_node_hands_over_what_it_can_read_of_the_history() -> None:
    world, client = tallies(*KEYS, nodes=1, shards=1)
    (node,) = world.nodes.values()
    damage_history(node, LEAVES)
    split(world)
    assert {key for key, count in histories(node).items() if not count} == {LEAVES}
    assert client.insist(Kind.SEND, LEAVES, "add", {"amount": 1}).failure is None


def test_a_split_completes_even_if_the_disk_cannot_list_histories(monkeypatch: pytest.MonkeyPatch) -> None:
    world, _ = started()
    leader, scan = world.leader_of(PARENT), MemoryEngine.scan

    def damaged(self, family, start, end, **more):  # type: ignore[no-untyped-def]
        if self is leader.engine and family is Family.HISTORY and start == keys.history_shard(PARENT):
            raise StorageDamaged("scan: Corruption: block checksum mismatch", engine="rocksdb")
        return scan(self, family, start, end, **more)

    monkeypatch.setattr(MemoryEngine, "scan", damaged)
    split(world)
    assert leader.core.replicas[PARENT].serves
    assert [set(histories(node).values()) for node in world.nodes.values()] == [{1}, {1}, {1}]
    assert leader.core.replicas[PARENT].stored.history.earliest_index(DocumentId("tally", LEAVES), 1) is None


def test_documents_that_move_in_a_split_are_unavailable_for_one_election() -> None:
    """The new replica on the old leader's node campaigns at once, so no timeout has to expire."""
    world, client = started()
    client.insist(Kind.SEND, LEAVES, "add", {"amount": 1})
    world.tell_system("split", {"shard": PARENT, "at": AT})
    longest_ms, last_ms = 0.0, world.now_ms
    while not divided(world):
        assert client.insist(Kind.SEND, LEAVES, "add", {"amount": 1}).failure is None
        longest_ms, last_ms = max(longest_ms, world.now_ms - last_ms), world.now_ms
    assert longest_ms < world.raft.election_timeout_ms_min


def test_a_snapshot_during_the_document_copy_restarts_the_copy() -> None:
    """The new shard must not begin with records that the snapshot has replaced."""
    world, client = started(compaction=SHORT_LOGS)
    follower = next(node for node in world.nodes.values() if not node.core.replicas[PARENT].leads and node is not client.node)
    held = world.leader_of(PARENT).core.replicas[PARENT].cache.unready.held = {("tally", STAYS): None}  # the entry has to wait
    world.tell_system("split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: (copy := follower.core.replicas[PARENT].split_staging) is not None and copy.ready)
    world.cut_off(follower.name)
    for amount in range(60):
        assert client.insist(Kind.SEND, LEAVES, "add", {"amount": amount}).failure is None
    world.reconnect()
    installed = follower.core.replicas[PARENT]
    world.run_until(lambda: installed.applied == world.leader_of(PARENT).core.replicas[PARENT].applied)
    assert installed.cache.generation > 0, "a snapshot came"
    held.clear()
    world.run_until(lambda: divided(world))
    world.run_until(lambda: len(set(world.records(LEAVES))) == 1)


def test_a_voter_that_skipped_the_split_by_snapshot_gets_its_replica_when_its_vote_is_needed() -> None:
    """It has no replica of the new shard, and that shard's leader failed before it could invite it."""
    world, client = started(compaction=SHORT_LOGS)
    leader = world.leader_of(PARENT)
    late, other = (node for node in world.nodes.values() if node is not leader)
    late.crash()
    split(world)
    for amount in range(60):
        assert client.insist(Kind.SEND, STAYS, "add", {"amount": amount}).failure is None
    world.leader_of(CHILD).crash()
    late.boot()
    stands = next(node for node in (leader, other) if node.up)
    world.run_until(lambda: stands.core.replicas[CHILD].serves, 60_000)
    assert late.core.replicas[PARENT].raft.snapshot.index > stands.core.replicas[CHILD].raft.snapshot.index


def test_a_node_rejects_an_invitation_for_a_subrange_of_a_shard_it_is_about_to_open() -> None:
    """Otherwise it would have that range twice when its log reaches the second split."""
    world, _ = started()
    leader, third = world.leader_of(PARENT), ShardId(3)
    late = world.others(leader)[0]
    world.tell_system("split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: CHILD in late.core.replica_set.registry.records)
    assert CHILD not in late.core.replicas
    child = late.core.replica_set.registry.records[CHILD]
    part = msgspec.structs.replace(child.shard, shard=third, start=AT + 1, replicas=())
    late.receive(leader.name, Lane.RAFT, InviteItem(part, child.replica, child.term))
    assert third not in late.core.replicas


def test_a_voter_that_has_only_the_upper_half_of_a_shard_gets_the_lower_when_its_vote_is_needed() -> None:
    """The other survivor does not know that the split is committed. It invites to the whole shard, and cannot go on alone."""
    third, above = ShardId(3), sorted(key_hash("tally", key) for key in KEYS)[9]
    world, _ = started(compaction=SHORT_LOGS)
    leader = world.leader_of(PARENT)
    late, other = world.others(leader)
    client = world.go_on_without(late)
    split(world)
    for amount in range(60):
        assert client.insist(Kind.SEND, STAYS, "add", {"amount": amount}).failure is None
    late.boot()
    late.ignore(InviteItem, lambda item: item.shard.shard == CHILD)
    world.run_until(lambda: PARENT in late.core.replicas and late.core.replicas[PARENT].cache.interval[1] == AT)
    divides = leader.core.replicas[CHILD]
    assert divides.leads
    other.ignore(RaftItem, lambda item: item.shard == CHILD and divides.cache.interval[1] == above)
    for key in KEYS:
        assert client.insist(Kind.SEND, key, "add", {"amount": 7}).failure is None
    before = {key: client.result(Kind.READ, key) for key in KEYS}
    world.tell_system("split", {"shard": CHILD, "at": above})
    world.run_until(lambda: third in late.core.replicas)
    leader.crash()
    assert third not in other.core.replicas
    for node in (late, other):
        node.crash(lose_unsynced=False)
        node.boot()
    world.mend()
    world.run_until(
        lambda: all(node.core.clients.routes.reachable_leader(shard) for node in (late, other) for shard in (CHILD, third)),
        60_000,
    )
    client = world.client(late.name)
    for key in KEYS:
        assert json.loads(client.insist(Kind.READ, key).payload) == before[key]
        assert client.insist(Kind.SEND, key, "add", {"amount": 1}).failure is None
    world.run_until(lambda: all(len(set(world.records(key))) == 1 for key in KEYS))
    assert [late.core.replicas[shard].cache.interval for shard in (CHILD, third)] == [(AT, above), (above, 1 << 32)]


def test_a_replica_with_a_smaller_interval_creates_no_shard_beyond_it() -> None:
    """As after an invitation to a shard whose top is here already: the entry gives the new shard more than this replica has."""
    above = sorted(key_hash("tally", key) for key in KEYS)[9]
    world, _ = started()
    late = world.others(world.leader_of(PARENT))[0]
    late.core.replicas[PARENT].narrow((0, above), NO_HEIR, late.core._turn)
    world.tell_system("split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: CHILD in late.core.replicas)
    assert [late.core.replicas[shard].cache.interval for shard in (PARENT, CHILD)] == [(0, AT), (AT, above)]


def test_a_split_that_waits_for_a_majority_is_rarely_polled() -> None:
    world, _ = started()
    alone = world.others(world.leader_of(PARENT))[0]
    world.tell_system("split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: alone.core.metadata.current.shard_map.splits)
    for node in world.others(alone):
        node.crash()
    world.run(1_000)
    turns: list[None] = []
    turn = alone.turn
    alone.turn = lambda: turns.append(turn())  # type: ignore[method-assign]
    world.run(5_000)
    assert alone.core.replicas[PARENT].split_staging.ready
    assert len(turns) < 250, "heartbeats and elections need fewer"
    world.boot_all()
    world.run_until(lambda: divided(world))


@pytest.mark.slow
@pytest.mark.parametrize("cut_by", ["the leader", "the voter that took a snapshot"])
def test_a_new_shard_outlives_the_only_node_that_has_applied_the_split(cut_by: str) -> None:
    """The other voter with the entry is offline, and must not skip it by a snapshot later."""
    world, _ = started(compaction=SHORT_LOGS)
    leader = world.leader(STAYS)
    late, acking = world.others(leader)
    client = world.client(leader.name)
    late.crash()
    written = split_at_one_node(world, leader, acking)
    last = acking.core.replicas[PARENT].raft.last_index
    late.boot()
    late.ignore(InviteItem, lambda item: leader.up)  # the state of the new shard is slow to come
    for _ in range(60):
        client.result(Kind.SEND, STAYS, "add", {"amount": 1})
    assert late.core.replicas[PARENT].applied > last + 2 * SHORT_LOGS.every_entries
    if cut_by == "the leader":
        acking.boot()
        acking.ignore(InviteItem, lambda item: leader.up)
        world.run_until(lambda: acking.core.replicas[PARENT].applied > last)
    leader.crash()
    if not acking.up:
        acking.boot()
    world.run_until(lambda: divided(world))
    assert world.client(late.name).result(Kind.READ, LEAVES) == written
    for _ in range(60):
        world.client(late.name).result(Kind.SEND, STAYS, "add", {"amount": 1})
    assert all(node.core.replicas[PARENT].raft.snapshot.index > last for node in (late, acking)), "logs are cut again"


def test_a_node_without_metadata_retains_the_log_after_a_split() -> None:
    world = World(nodes=3, shards=1, compaction=SHORT_LOGS)
    late = world.nodes[world.names[-1]]
    late.crash()
    world.start(*KEYS)
    leader = world.leader(STAYS)
    (acking,) = world.others(leader, late)
    written = split_at_one_node(world, leader, acking)
    late.boot()
    for kind in (InviteItem, MetadataReply):
        late.ignore(kind, lambda item: leader.up)
    late.ignore(SnapshotOpening, lambda item: leader.up and item.shard == SYSTEM_SHARD)
    late.ignore(RaftItem, lambda item: leader.up and item.shard == SYSTEM_SHARD)
    client = world.client(leader.name)
    for _ in range(60):
        client.result(Kind.SEND, STAYS, "add", {"amount": 1})
    world.run(500)
    assert late.core.metadata.current.shard_map is None
    leader.crash()
    acking.boot()
    world.run_until(lambda: divided(world))
    assert world.client(late.name).result(Kind.READ, LEAVES) == written


@pytest.mark.parametrize("moves", ["the voter with the entry", "the voter that took a snapshot"])
def test_no_replica_leaves_a_split_shard_before_the_new_one_is_safe(moves: str) -> None:
    world, _ = tallies(*KEYS, nodes=4, shards=1, compaction=SHORT_LOGS)
    leader = world.leader(STAYS)
    (spare,) = world.others(*world.holders(PARENT))
    late, acking = world.others(leader, spare)
    late.crash()
    written = split_at_one_node(world, leader, acking)
    late.boot()
    late.ignore(InviteItem, lambda item: leader.up)  # the state of the new shard is slow to come
    world.client(leader.name).result(Kind.SEND, STAYS, "add", {"amount": 1})
    leaving = acking if moves == "the voter with the entry" else late
    for _ in range(20):
        leader.core.replica_set.changes.move_step(PARENT, leaving.name, spare.name, world.now_ms)
        world.run(50)
    leader.crash()
    acking.boot()
    assert world.client(late.name).result(Kind.READ, LEAVES) == written


def test_a_parent_quiesces_although_its_split_has_redirected_a_read() -> None:
    """Raft still has that read, and cannot quiesce until heartbeats confirm it."""
    world, _ = tallies(*KEYS, nodes=3, shards=1)
    leader = world.leader(STAYS)
    parent = leader.core.replicas[PARENT]
    parent.handle(Read(context=10**9), world.now_ms, leader.core._turn)  # the request tracker does not know it
    leader.core._turn.round_needed = False
    split(world)
    world.run_until(lambda: parent.raft.quiesced, 10_000)
