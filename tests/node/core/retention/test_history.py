"""Tests that old history is deleted without affecting documents, and that the remaining history can be replayed."""

from __future__ import annotations

import msgspec
import pytest

from cluster.errors import StorageDamaged
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_KEY, SYSTEM_SHARD, SYSTEM_SPACE, DocumentId, NodeId, ShardId
from cluster.node.core.config import CoreConfig
from cluster.node.core.retention import history as old_history
from cluster.shard.model import settings
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import decode_first_row
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.engine import Family
from cluster.shard.storage.keys import history_shard
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core import moving
from tests.node.core.archiving.store import SMALL
from tests.node.core.world import Client, SimulatedNode, World, tallies

pytestmark = pytest.mark.slow

KEEP_MS = 2_000


@pytest.fixture(autouse=True)
def often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(old_history, "EVERY_MS", 300.0)


def add(client: Client, times: int, key: str = "a") -> None:
    for _ in range(times):
        assert client.insist(Kind.SEND, key, "add", {"amount": 1}).failure is None


def started(history_ms: float = KEEP_MS) -> tuple[World, Client]:
    world = moving.started(core=CoreConfig(history_ms=history_ms), compaction=SMALL)
    return world, world.client()


def replica_of(node: SimulatedNode, key: str) -> ShardReplica:
    return node.core.replicas[node.core.routing.shard_of("tally", key)]


def kept(node: SimulatedNode, key: str = "a") -> list[int]:
    """The indexes of the commands that a node keeps. There is no gap between them."""
    document, history = DocumentId("tally", key), replica_of(node, key).stored.history
    earliest = history.earliest_index(document, 1)
    assert earliest is not None, "the last command stays"
    return [first + place for first, count, _ in history.read(document, 1, earliest, 1_000) for place in range(count)]


def begins_with(node: SimulatedNode, key: str = "a") -> tuple[int, int]:
    """The index of the record from which the kept commands can be run, and how many numbers that document had."""
    first = replica_of(node, key).stored.history.first(DocumentId("tally", key))
    assert first is not None
    record = decode_record(decode_first_row(first.body).record or b"")
    assert (record.epoch, record.index) == first.last
    return record.index, len(msgspec.msgpack.decode(record.state))


def test_an_idle_document_keeps_its_last_command() -> None:
    world, client = started()
    add(client, 50)
    assert all(kept(node) == list(range(1, 52)) for node in world.holders(moving.SHARD))
    world.run(KEEP_MS + 6_000)
    assert all(kept(node) == [51] for node in world.holders(moving.SHARD))
    system = moving.leader_of(world).core.replicas[SYSTEM_SHARD].stored.history
    assert system.earliest_index(DocumentId(SYSTEM_SPACE, SYSTEM_KEY), 1) == 1
    add(client, 3)
    for node in world.holders(moving.SHARD):
        node.core.replica_set.save_records(None)
    world.run(100)
    for node in world.holders(moving.SHARD):
        assert begins_with(node) == (51, 51), "its state from before it was used again"
    assert len(set(world.records("a"))) == 1


def test_an_active_document_keeps_recent_history_and_the_record_before_it() -> None:
    world, client = started()
    for _ in range(60):
        add(client, 2)
        world.run(200)
    now_ms = moving.leader_of(world).core.replicas[moving.SHARD].time_ms
    for node in world.holders(moving.SHARD):
        begins, numbers = begins_with(node)
        assert numbers == begins
        assert kept(node) == list(range(begins, 122))
        assert begins > 50
        first = replica_of(node, "a").stored.history.first(DocumentId("tally", "a"))
        assert first is not None
        assert decode_first_row(first.body).now_ms < now_ms - KEEP_MS
    assert len(set(world.records("a"))) == 1


def test_a_replica_that_joins_misses_nothing_that_the_others_have_deleted() -> None:
    world, client = started()
    add(client, 20)
    world.run(KEEP_MS + 6_000)
    add(client, 5)
    moving.move(world, moving.followers(world)[0], "n4")
    world.run_until(lambda: not moving.replica_at(world, "n4").incomplete)
    assert kept(world.nodes[NodeId("n4")]) == kept(moving.leader_of(world)) == list(range(21, 27))


def test_owners_set_the_retention_of_their_space(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(settings, "DAY_MS", 1_000)
    world, client = started(CoreConfig().history_ms)
    world.tell_system("configure", {"space": "tally", "history_days": 2})
    add(client, 5)
    world.run(10_000)
    assert all(kept(node) == [6] for node in world.holders(moving.SHARD))
    world.tell_system("configure", {"space": "tally", "history_days": 0})
    add(client, 5)
    world.run(10_000)
    assert all(kept(node) == list(range(6, 12)) for node in world.holders(moving.SHARD))


def test_a_shard_whose_history_cannot_be_searched_keeps_it_and_others_are_trimmed(monkeypatch: pytest.MonkeyPatch) -> None:
    world, client = tallies(nodes=1, shards=2, core=CoreConfig(history_ms=KEEP_MS))
    (node,) = world.nodes.values()
    keys = {replica_of(node, key).id: key for key in "abcdefgh"}
    for key in keys.values():
        assert client.insist(Kind.CREATE, key).failure is None
        add(client, 5, key)
    unreadable, scan = history_shard(ShardId(1)), MemoryEngine.scan

    def damaged(self, family, start, end, **more):  # type: ignore[no-untyped-def]
        if family is Family.HISTORY and start == unreadable:
            raise StorageDamaged("scan: Corruption: block checksum mismatch", engine="rocksdb")
        return scan(self, family, start, end, **more)

    monkeypatch.setattr(MemoryEngine, "scan", damaged)
    world.run(KEEP_MS + 6_000)
    assert {shard: kept(node, key) for shard, key in keys.items()} == {1: list(range(1, 7)), 2: [6]}


@pytest.mark.parametrize("alone", [False, True])
def test_a_node_whose_clock_is_ahead_deletes_nothing_early(alone: bool) -> None:
    """With one peer, the mean of both clocks is hours ahead. Without any, the node has only its own clock."""
    world, client = started(3_600_000.0)
    add(client, 20)
    wrong = world.holders(moving.SHARD)[0]
    others = [node for node in world.nodes.values() if node is not wrong]
    for node in others if alone else others[1:]:
        node.crash()
    wrong.clock_ahead_ms = 10 * 3_600_000
    world.run(8_000)
    assert kept(wrong) == list(range(1, 22))


def test_by_default_everything_is_kept() -> None:
    world, client = started(CoreConfig().history_ms)
    add(client, 5)
    world.run(10_000)
    add(client, 1)
    assert kept(moving.leader_of(world)) == list(range(1, 8))


@pytest.mark.parametrize("then", ["nothing", "move", "split"])
def test_retained_history_can_be_replayed_after_the_setting_is_removed(then: str) -> None:
    world, client = started()
    add(client, 50)
    world.run(KEEP_MS + 7_000)
    node = world.leader("a")
    world.core = CoreConfig()
    world.restart_all(lose_unsynced=False)
    if then == "move":
        moving.move(world, moving.followers(world)[0], "n4")
        node = world.nodes[NodeId("n4")]
    elif then == "split":
        world.tell_system("split", {"shard": moving.SHARD, "at": 1})
    world.run(2_000)
    world.restart_all(lose_unsynced=False)
    add(world.client(), 1)
    world.run(7_000)
    assert kept(node) == [51, 52]
    assert begins_with(node)[0] == 51
