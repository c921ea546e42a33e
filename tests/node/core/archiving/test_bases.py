"""Tests that every shard has a base backup from which, with the subsequent entries, its documents can be restored."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core.archiving import bases
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.raft.events import Transfer
from cluster.shard.archive.bases import decode_code
from cluster.shard.archive.names import BASES, CODE, DAY_MS, LOGS, code_name, parse_base_name
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.document import decode_head
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.keys import document_of, history_shard
from cluster.shard.system.program import bundle_hash
from tests.node.core.archiving.store import Store, add, leader_of, shard_of, started, with_wrong_leader
from tests.node.core.recoveries import recover
from tests.node.core.tally import BUNDLE
from tests.node.core.world import World
from tests.seeds import thinned

pytestmark = pytest.mark.slow

SHARDS = [SYSTEM_SHARD, ShardId(1), ShardId(2)]
SLOW = ArchiveConfig(every_ms=100, object_bytes=200, base_commands=20, base_bytes_per_second=2_500)
"""The base of a few documents takes seconds, and has several objects."""


def unfinished(store: Store, shard: ShardId) -> set[str]:
    """The folders of a shard's bases that have objects and no end."""
    found = [base for base in map(parse_base_name, store.names(BASES)) if base is not None and base.shard == shard]
    return {base.folder for base in found if base.end not in store.objects}


def write_until(store: Store, holds, keys: str = "abcdefghijkl") -> dict[tuple[str, int], bytes]:  # type: ignore[no-untyped-def]
    """Use some documents until something `holds`. Returns all records that they had, by key and the last entry in them."""
    client = store.world.client()
    had: dict[tuple[str, int], bytes] = {}
    for turn in range(100):
        for key in keys:
            if turn or key == "a":
                reply = client.insist(Kind.SEND, key, "add", {"amount": 1})
            else:
                reply = client.insist(Kind.CREATE, key)
            assert reply.failure is None
            store.run(10)
            for record in store.world.records(key):
                had[key, decode_head(record).applied_through] = record
        if holds():
            return had
    raise AssertionError("it never did")


def hand_over(world: World, shard: ShardId) -> None:
    """Let another node lead a shard."""
    leader = leader_of(world, shard)
    then = next(node for node in world.nodes.values() if node is not leader)
    replica = leader.core.replicas[shard]
    replica.handle(Transfer(then.core.replicas[shard].replica), world.now_ms, leader.core._turn)
    world.run_until(lambda: then.core.replicas[shard].serves)


def test_every_shard_including_the_system_shard_gets_a_base() -> None:
    world, store, _ = started()
    assert leader_of(world, SYSTEM_SHARD).core.archiver.without_base
    store.run(500)
    assert [len(store.bases(shard)) for shard in SHARDS] == [1, 1, 1]
    assert all(node.core.archiver.without_base == [] for node in world.nodes.values())
    assert decode_code(store.objects[code_name(bundle_hash(BUNDLE))], "", bundle_hash(BUNDLE)) == BUNDLE


def test_a_base_has_the_replicas_records_and_later_entries_are_archived() -> None:
    world, store, _ = started(SLOW)
    shard = shard_of(world)
    had = write_until(store, lambda: any(end.through > base.point for base, end, _ in store.bases(shard)))
    store.run(500)
    replica = leader_of(world, shard).core.replicas[shard]
    for base, end, records in store.bases(shard)[1:]:
        assert len(records) == len(replica.cache)
        for name, record in records:
            key, applied_through = document_of(name).key, decode_head(record).applied_through
            assert had[key, applied_through] == record
            assert max(index for of, index in had if of == key and index <= base.point) <= applied_through <= end.through
        assert set(range(base.point + 1, replica.applied + 1)) <= store.entries(shard).keys()


def test_a_shard_gets_a_new_base_after_enough_commands() -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, base_commands=30))
    shard = shard_of(world)
    store.run(500)
    add(client, store, 25)
    store.run(500)
    assert len(store.bases(shard)) == 1
    add(client, store, 20)
    store.run(500)
    assert len(store.bases(shard)) == 2


def test_a_shard_gets_a_new_base_after_some_time_unless_it_is_idle() -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, base_every_ms=3_000))
    store.run(500)
    add(client, store, 1)
    assert len(store.bases(shard_of(world))) == 1
    store.run(8_000)
    assert sorted(len(store.bases(shard)) for shard in SHARDS) == [1, 1, 2]


def test_the_newest_base_of_an_idle_cluster_stays_recent_if_its_archive_expires() -> None:
    """The retention period ends at that base, so erased data would otherwise stay forever."""
    world, store, _ = started(ArchiveConfig(every_ms=100, base_every_ms=2_000, kept_ms=DAY_MS))
    store.run(7_500)
    assert sorted(len(store.bases(shard)) for shard in SHARDS) == [1, 1, 4]
    assert len({name.point for name, _, _ in store.bases(SYSTEM_SHARD)}) == 4, "retention tells bases apart by their points"
    assert world.wall_ms - store.bases(SYSTEM_SHARD)[-1][1].now_ms <= 2_000


def test_a_base_omits_unreadable_history() -> None:
    """The records are whole, so the leader goes on."""
    world, store, client = started(ArchiveConfig(every_ms=100, base_every_ms=3_000))
    add(client, store, 3)
    shard = shard_of(world)
    leader = leader_of(world, shard)
    for key, _ in leader.engine.scan(Family.HISTORY, history_shard(shard), history_shard(ShardId(shard + 1))):
        leader.engine.corrupt(Family.HISTORY, key, b"rotten")
    store.run(4_000)
    assert leader.core.replicas[shard].serves
    assert [document_of(name).key for name, _ in store.bases(shard)[-1][2]] == ["a"]


@pytest.mark.parametrize("late", ["/000000", code_name(bundle_hash(BUNDLE))])
def test_the_end_marker_of_a_base_is_stored_last(late: str) -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, base_commands=10))
    shard = shard_of(world)
    store.refuses = lambda name: name.endswith(late)
    add(client, store, 20)
    store.run(3_000)
    assert all(records == [] for _, _, records in store.bases(shard)), "only that from before there was a document"
    store.refuses = lambda name: False
    store.run(5_000)
    assert store.bases(shard)[-1][2]


@pytest.mark.extended
def test_bases_are_written_one_at_a_time() -> None:
    world, store, _ = started(SLOW)
    write_until(store, lambda: all(len(store.bases(shard)) > 1 for shard in SHARDS[1:]))
    for node in world.names:
        written = [base for base in map(parse_base_name, store.objects) if base is not None and base.node == node]
        assert [base.number for base in written] == sorted(base.number for base in written)


def test_a_new_leader_restarts_the_base_and_knows_the_earlier_bases() -> None:
    world, store, _ = started(SLOW)
    shard = shard_of(world)
    store.run(1_000)
    write_until(store, lambda: unfinished(store, shard))
    left = unfinished(store, shard)
    hand_over(world, shard)
    leader = leader_of(world, shard)
    assert leader.core.archiver.without_base == [], "it was told"
    count = len(store.bases(shard))
    write_until(store, lambda: len(store.bases(shard)) > count, "a")
    assert left <= unfinished(store, shard)
    assert {base.node for base, _, _ in store.bases(shard)[count:]} == {leader.name}


def test_a_split_restarts_the_base() -> None:
    """Documents that left are not in it, and entries that brought them are before its point."""
    world, store, _ = started(SLOW)
    shard = shard_of(world)
    store.run(1_000)
    had = write_until(store, lambda: unfinished(store, shard))
    start, end = leader_of(world, shard).core.replicas[shard].cache.interval
    world.tell_system("split", {"shard": shard, "at": (start + end) // 2})
    store.run(10_000)
    found = store.bases(shard) + store.bases(ShardId(3))
    assert {(end.start, end.end) for _, end, _ in found} == {
        (start, end),
        (start, (start + end) // 2),
        ((start + end) // 2, end),
    }
    for base, whole, records in found:
        there = {key for key, index in had if index <= base.point and whole.start <= key_hash("tally", key) < whole.end}
        assert there <= {document_of(name).key for name, _ in records}


def test_no_base_is_written_while_a_divergence_is_unresolved() -> None:
    world, store, _ = started(SLOW)
    shard = shard_of(world)
    write_until(store, lambda: unfinished(store, shard))
    count = len(store.bases(shard))
    cache = leader_of(world, shard).core.replicas[shard].cache
    cache.unready.hold(("tally", "x"), doubted=True)
    world.run(100)
    before = set(store.names(BASES))
    store.run(3_000)
    new = [base for base in map(parse_base_name, set(store.names(BASES)) - before) if base is not None]
    assert all(base.shard != shard for base in new)
    assert leader_of(world, shard).core.archiver.deadline_ms > world.now_ms, "it waits, and does not try again and again"
    cache.release(("tally", "x"))
    store.run(5_000)
    assert len(store.bases(shard)) > count


@pytest.mark.slow
def test_a_gap_is_reported_until_a_base_follows_it() -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, backlog_bytes=2_000))
    shard = shard_of(world)
    store.run(500)
    store.away = True
    add(client, store, 100)
    store.away, store.refuses = False, lambda name: name.startswith(BASES)
    store.run(3_000)
    leader = leader_of(world, shard)
    assert (leader.core.replicas[shard].archive.released, leader.core.archiver.cut) == (False, [shard])
    store.refuses = lambda name: False
    store.run(5_000)
    assert leader.core.archiver.cut == []


@pytest.mark.parametrize("based", thinned([True, False], 2), ids=["behind a base", "behind one that is being written"])
def test_a_gap_triggers_a_new_base(based: bool) -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, backlog_bytes=2_000))
    shard = shard_of(world)
    if not based:
        store.refuses = lambda name: name.startswith(f"{BASES}{shard:05d}")
    store.run(500)
    store.away = True
    add(client, store, 100)
    store.away = False
    store.run(3_000)
    store.refuses = lambda name: False
    store.run(5_000)
    leader = leader_of(world, shard)
    assert leader.core.archiver.gaps == 1
    held = leader.core.replicas[shard].archive.archived
    assert held.base == store.bases(shard)[-1][0].point
    assert held.through == leader.core.replicas[shard].applied
    entries = store.entries(shard)
    assert set(range(held.base + 1, held.through + 1)) <= entries.keys()
    assert len(entries) < held.through, "there is a gap before the base"


def test_a_gap_before_its_start_does_not_affect_a_base() -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, base_commands=100, backlog_bytes=2_000))
    shard = shard_of(world)
    store.run(500)
    store.refuses = lambda name: name.startswith(LOGS)
    add(client, store, 101)
    store.refuses = lambda name: False
    store.run(5_000)
    held = leader_of(world, shard).core.replicas[shard].archive.archived
    assert len(store.entries(shard)) < held.through
    assert [base.point for base, _, _ in store.bases(shard)][1:] == [held.base]


def forget_bundle(world: World, *names: str) -> None:
    batch = Batch()
    batch.delete(Family.BUNDLES, bundle_hash(BUNDLE))
    for name in names:
        world.nodes[NodeId(name)].engine.write(batch)


def test_a_bundle_that_the_leader_lacks_is_fetched() -> None:
    world, store, _ = started()
    forget_bundle(world, leader_of(world, shard_of(world)).name, leader_of(world, SYSTEM_SHARD).name)
    store.run(3_000)
    assert all(node.core.archiver.without_base == [] for node in world.nodes.values())
    assert store.names(CODE) == [code_name(bundle_hash(BUNDLE))]


def test_a_lost_bundle_does_not_block_other_shards(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bases, "CODE_PATIENCE_MS", 1_000.0)
    monkeypatch.setattr(bases, "CODE_PAUSE_MS", 3_000.0)
    world, store, _ = started()
    forget_bundle(world, *world.names)
    store.run(4_000)
    assert not store.bases(SYSTEM_SHARD)
    assert [shard for shard in SHARDS if store.bases(shard)]
    batch = Batch()
    batch.put(Family.BUNDLES, bundle_hash(BUNDLE), BUNDLE)
    world.nodes[NodeId("n1")].engine.write(batch)
    store.run(10_000)
    assert all(store.bases(shard) for shard in SHARDS)


def test_a_bundle_that_is_damaged_in_the_store_can_be_deleted_there() -> None:
    world, store, _ = started()
    name = code_name(bundle_hash(BUNDLE))
    store.objects[name] = b""
    store.run(5_000)
    archiver = leader_of(world, SYSTEM_SHARD).core.archiver
    assert (SYSTEM_SHARD in archiver.without_base, archiver.uploads.ended) == (True, "")
    del store.objects[name]
    store.run(5_000)
    assert archiver.without_base == []


@pytest.mark.extended
def test_a_replica_that_got_a_snapshot_knows_the_archive() -> None:
    world, store, client = started()
    shard = shard_of(world)
    store.run(500)
    leader = leader_of(world, shard)
    late = next(node for node in world.nodes.values() if node is not leader and node.name != "n1")
    late.crash()
    add(client, store, 150)
    store.run(500)
    late.boot()
    store.run(3_000)
    assert late.core.replica_set.transfers.installed
    assert late.core.replicas[shard].archive.archived == leader.core.replicas[shard].archive.archived
    count = len(store.bases(shard))
    replica = leader.core.replicas[shard]
    replica.handle(Transfer(late.core.replicas[shard].replica), world.now_ms, leader.core._turn)
    store.run(3_000)
    assert late.core.replicas[shard].serves
    assert (late.core.archiver.gaps, len(store.bases(shard))) == (0, count)


def test_a_recovered_shard_gets_a_base_in_its_new_timeline() -> None:
    world, store, client = started()
    add(client, store, 30)
    store.run(500)
    for name in ("n2", "n3"):
        world.nodes[NodeId(name)].crash()
    recover(world, "n2", "n3")
    store.run(3_000)
    survivor = world.nodes[NodeId("n1")]
    assert survivor.core.archiver.without_base == []
    for shard in SHARDS:
        timeline = survivor.core.replicas[shard].raft.configuration.lineage.timeline
        assert sorted({base.timeline for base, _, _ in store.bases(shard)}) == [0, timeline]
        base, end, _ = store.bases(shard)[-1]
        assert (base.timeline, len(end.recovered)) == (timeline, 1)


def test_bases_continue_after_a_leader_whose_clock_was_ahead() -> None:
    world, store, client = with_wrong_leader(ArchiveConfig(every_ms=100, base_every_ms=500), 365 * DAY_MS)
    shard = shard_of(world)
    for _ in range(2):
        before = len(store.bases(shard))
        add(client, store, 100)
        assert 1 <= len(store.bases(shard)) - before <= 3
        client.node.clock_ahead_ms = 0
