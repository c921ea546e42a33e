"""Tests that large files are archived exactly once, and are fetched from the archive when no node has them."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import NodeId
from cluster.node.core.archiving import file_fetcher
from cluster.node.core.archiving import files as shipping
from cluster.node.core.archiving.audit import Auditor
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers.lanes import Lane
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.verify import verify
from cluster.shard.archive.files import parse_file_name
from cluster.shard.archive.names import DAY_MS, FILES, day_of
from cluster.shard.health import HealthEvent
from cluster.shard.messages.files import FilesQuery, HoldRequest, PartReply
from cluster.shard.proposals.cold_storage import ColdStorageQueue
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.files import PART_BYTES, StoredFile
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.archiving.large_files import CLUSTER, EVERY_MS, archived, hung, names
from tests.node.core.archiving.store import Store, ask
from tests.node.core.files.album import ALBUM, film, has, read, uploaded
from tests.node.core.recoveries import recover
from tests.node.core.world import SimulatedNode, World, failure_of
from tests.node.restore.restored import restored

pytestmark = pytest.mark.slow


def started_again(store: Store) -> World:
    """The restored cluster, with the archive of the lost one."""
    config = CoreConfig(archive=ArchiveConfig(every_ms=EVERY_MS))
    return restored(store, cluster_id=b"another", core=config, loader=lambda node: AnyLoader())


class Shared(Store):
    """The store of a restored cluster, in which the lost one has its own folder."""

    def __init__(self, world: World, lost: Store) -> None:
        super().__init__(world)
        self.lost = lost

    def _content(self, wanted):  # type: ignore[no-untyped-def]
        return super()._content(wanted) if wanted.cluster is None else self.lost._content(wanted)


def test_each_file_is_archived_once_by_the_leader() -> None:
    world, store, client = archived()
    hash, _ = hung(client)
    store.run(1_000)
    assert [(file.hash, file.number) for name in names(store) if (file := parse_file_name(name))] == [(hash, 0)]
    assert all(node.core.files.store.find(hash).archived for node in world.nodes.values())
    assert not any(node.core.archiver.files.behind for node in world.nodes.values())
    world.leader("wall", "album").crash()
    store.run(30_000)
    assert len(names(store)) == 1, "the next leader knows that the archive has it"


@pytest.mark.extended
def test_a_new_leader_archives_the_files_that_its_predecessor_did_not() -> None:
    world, store, client = archived()
    store.refuses = lambda name: name.startswith(FILES)
    hash, _ = hung(client)
    store.run(1_000)
    world.leader("wall", "album").crash()
    store.refuses = lambda name: False
    store.run(30_000)
    assert len(names(store, hash)) == 1


def test_a_recovered_shard_rearchives_a_file_deleted_while_its_survivor_was_offline() -> None:
    world, store, client = archived()
    hash, _ = hung(client)
    store.run(1_000)
    for name in ("n2", "n3"):
        world.nodes[NodeId(name)].crash()
    store.run(3_000)
    del store.objects[names(store, hash)[0]]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Auditor, "look_at", lambda *_: None)  # an audit samples only two files at a time
        recover(world, "n2", "n3")
        store.run(3_000)
    assert len(names(store, hash)) == 1


def test_a_large_file_is_in_several_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shipping, "PIECE_PARTS", 2)
    _, store, client = archived()
    hash, data = hung(client, size=5 * PART_BYTES - 7)
    store.run(1_000)
    assert len(names(store, hash)) == 3
    catalog = verify(Archive(store, CLUSTER.hex()))
    assert (catalog.problems, catalog.files, catalog.file_bytes) == ({}, 1, len(data))
    again = started_again(store)
    Shared(again, store).run(3_000)
    assert read(again.client(), "wall", hash, len(data)) == data


@pytest.mark.extended
def test_a_restored_cluster_serves_documents_first_and_prioritizes_requested_files() -> None:
    _, store, client = archived()
    films = dict(hung(client, seed) for seed in range(6))
    store.run(2_000)
    again = started_again(store)
    shared, client = Shared(again, store), again.client()
    assert client.insist(Kind.READ, "wall", **ALBUM).failure is None, "without any of its files"
    assert not names(shared)
    wanted = max(films)
    node = again.nodes[NodeId("n1")]
    shared.away = store.away = True
    shared.run(1_000)
    assert node.core.files.away.keys() == films.keys()
    assert failure_of(client.call(Kind.READ, "wall", f"{wanted}/1", b"", **ALBUM)).retryable
    shared.away = store.away = False
    while not has(node, wanted):
        shared.run(10)
    assert sum(has(node, hash) for hash in films) <= 2, "one was on its way"
    shared.run(10_000)
    for hash, data in films.items():
        assert read(client, "wall", hash, len(data)) == data
    assert {name.split("/")[1] for name in names(shared)} == films.keys(), "its own archive has them, too"


def test_a_late_response_from_the_new_archive_is_not_attributed_to_the_old_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_fetcher, "PATIENCE_MS", 1_000.0)
    monkeypatch.setattr(file_fetcher, "RETRY_MS", 100.0)
    _, store, client = archived()
    hash, _ = hung(client)
    store.run(1_000)
    again = started_again(store)
    shared, node = Shared(again, store), again.nodes[NodeId("n1")]
    downloads = node.core.archiver.downloads
    again.run_until(lambda: downloads.outgoing)
    given_up = downloads.take()
    again.run_until(lambda: downloads.outgoing)
    shared.answer(node, *given_up, *downloads.take())
    shared.run(2_000)
    assert has(node, hash)


def test_each_chunk_is_looked_up_in_every_archive(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shipping, "PIECE_PARTS", 1)
    _, store, client = archived()
    hash, _ = hung(client)
    store.run(1_000)
    again = started_again(store)
    shared, node = Shared(again, store), again.nodes[NodeId("n1")]
    shared.repeated += (FILES,)
    shared.run(3_000)
    del shared.objects[names(shared, hash)[0]], store.objects[names(store, hash)[1]]
    node.core.files.found_damaged(hash, node.core._turn.batch)
    monkeypatch.setattr(shipping.FileShipper, "_next", lambda shipper: shipper._queue.clear())
    shared.run(15_000)
    assert has(node, hash)
    assert not node.core.files.store.find(hash).archived, "its own archive lacks a piece"


def test_a_file_that_no_node_has_comes_from_the_archive() -> None:
    world, store, client = archived()
    hash, data = hung(client)
    store.run(1_000)
    for node in world.nodes.values():
        node.core.files.found_damaged(hash, node.core._turn.batch)
    store.run(10_000)
    assert all(has(node, hash) for node in world.nodes.values())
    assert read(client, "wall", hash, len(data)) == data


@pytest.mark.parametrize("peer", ["timed out", "got it later"])
def test_peers_are_asked_again_for_a_file_while_the_archive_is_down(peer: str, monkeypatch: pytest.MonkeyPatch) -> None:
    if peer == "got it later":
        monkeypatch.setattr(file_fetcher, "PATIENCE_MS", 3_000.0)
    world, _, client = archived()
    hash, _ = hung(client)
    world.run(1_000)
    node, other, holder = world.nodes.values()
    is_slow = True
    with monkeypatch.context() as patch:
        if peer == "got it later":
            patch.setattr(holder.core.files, "store", other.core.files.store)
        for each in (node, other):
            each.ignore(PartReply, lambda item: is_slow and item.data)
            each.core.files.found_damaged(hash, each.core._turn.batch)
        world.run_until(lambda: hash in node.core.files.away and hash in other.core.files.away)
    is_slow = False
    world.run_until(lambda: has(node, hash), 15_000)


@pytest.mark.parametrize("asked", ["for all files", "for a promise"])
def test_a_node_reports_a_file_from_the_archive_only_once_it_is_durable(asked: str) -> None:
    world, store, client = archived()
    hash, _ = hung(client)
    store.run(1_000)
    leader = world.leader("wall", "album")
    node, shard = world.others(leader)[0], world.shard_of("wall", "album")
    for each in world.nodes.values():
        each.core.files.found_damaged(hash, each.core._turn.batch)
    node.core._turn.sync_needed = True
    store.run(1_000)
    assert has(node, hash)
    (hold,) = node.core.files.holds.values()
    node.receive(leader.name, Lane.RAFT, FilesQuery(shard) if asked == "for all files" else HoldRequest(shard, hold))
    world.run(10)
    node.crash(lose_unsynced=True)
    node.boot()
    assert has(node, hash)


def test_a_rejoining_node_with_a_file_is_queried_while_the_archive_is_down() -> None:
    world, store, client = archived()
    hash, _ = hung(client)
    store.run(1_000)
    store.away = True
    first, second, third = world.nodes.values()
    third.crash()
    for node in (first, second):
        node.core.files.found_damaged(hash, node.core._turn.batch)
    store.run(5_000)
    assert hash in first.core.files.away
    third.boot()
    store.run(15_000)
    assert has(first, hash)
    assert has(second, hash)


def test_a_file_uploaded_while_peers_are_queried_for_it_is_not_missed() -> None:
    """The last peer reports that it lacks the file before the next turn ends the search."""
    world, store, client = archived()
    hash, data = hung(client)
    store.run(1_000)
    node = world.leader("wall", "album")
    files, receipts, batch = node.core.files, node.core.replica_set.files.fetcher, node.core._turn.batch
    files.found_damaged(hash, batch)
    receipts.tick(world.now_ms)
    lacks = PartReply(hash, 0, 0, b"")
    node.receive(receipts._open[hash].source, Lane.BULK, lacks)
    files.complete(hash, StoredFile(files.new_receipt(), len(data)), batch)
    node.receive(receipts._open[hash].source, Lane.BULK, lacks)
    assert hash not in files.away.keys() | files.gone


def test_a_restored_cluster_finds_a_file_that_is_copied_to_the_archive_later(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.node.core.archiving.file_fetcher.RECHECK_MS", 15_000.0)
    _, store, client = archived()
    hash, _ = hung(client)
    store.run(1_000)
    hidden = {name: store.objects.pop(name) for name in names(store, hash)}
    again = started_again(store)
    shared, node = Shared(again, store), again.nodes["n1"]
    shared.run(15_000)
    assert hash in node.core.files.gone
    store.objects |= hidden
    shared.run(15_000)
    assert has(node, hash)


@pytest.mark.extended
def test_an_idle_shard_audits_the_files_that_arrived_after_its_base() -> None:
    _, store, client = archived()
    hash, _ = hung(client)
    store.run(1_000)
    hidden = {name: store.objects.pop(name) for name in names(store, hash)}
    again = started_again(store)
    shared = Shared(again, store)
    shared.repeated += (FILES,)
    shared.run(15_000)
    store.objects |= hidden
    again.leader("wall", "album").core.files.not_archived.clear()
    shared.run(15_000)
    for name in names(shared, hash):
        del shared.objects[name]
    assert not again.leader("wall", "album").core.archiver.files.behind
    shared.run(15_000)
    assert names(shared, hash)


def test_a_file_with_no_copy_is_reported_lost_and_blocks_nothing() -> None:
    _, store, client = archived()
    hash, _ = hung(client)
    other, more = hung(client, 2)
    store.run(1_000)
    del store.objects[names(store, hash)[0]]
    assert "1 large file" in verify(Archive(store, CLUSTER.hex())).problems[FILES]
    again = started_again(store)
    shared, client = Shared(again, store), again.client()
    shared.run(15_000)
    lost: Reply = ask(shared, client, Kind.READ, "wall", f"{hash}/1", b"", **ALBUM)
    assert failure_of(lost).reason == "FILE_GONE"
    assert read(client, "wall", other, len(more)) == more


def test_upload_holds_expire_even_when_documents_are_offloaded() -> None:
    """The leader appends an entry without commands for that."""
    world, store, client = archived(uploads_kept_ms=5_000)
    sent = uploaded(client, "wall", film(1))
    for node in world.nodes.values():
        for replica in node.core.replicas.values():
            if replica.serves:
                replica.leader_tasks.get(ColdStorageQueue)
    store.run(60_000)
    assert not any(has(node, sent["hash"]) for node in world.nodes.values())
    assert hung(client, 2)


def test_a_file_removed_before_it_arrives_is_not_waited_for() -> None:
    """Otherwise `moot status` would say for ever that the archive lacks files."""
    _, store, client = archived()
    hash, _ = hung(client)
    store.run(1_000)
    del store.objects[names(store, hash)[0]]
    again = started_again(store)
    shared = Shared(again, store)
    shared.run(1_000)
    assert again.leader("wall", "album").core.archiver.files.behind
    assert ask(shared, again.client(), Kind.SEND, "wall", "take_down", {"name": "film1"}, **ALBUM).failure is None
    shared.run(60_000)
    assert not any(node.core.archiver.files.behind for node in again.nodes.values())


def test_a_leader_with_a_wrong_clock_archives_under_the_shards_date() -> None:
    """A file that looks a year old is deleted at once, unless a base names it."""
    world, store, client = archived()
    hung(client)
    leader = world.leader("wall", "album")
    world.others(leader)[0].crash()  # of two clocks either may be wrong, so it goes on leading
    leader.clock_ahead_ms = -365 * DAY_MS
    hash, _ = hung(world.client(leader.name), 2)
    store.run(1_000)
    assert world.leader("wall", "album") is leader
    assert [parse_file_name(name).day for name in names(store, hash)] == [day_of(world.wall_ms)]


@pytest.mark.parametrize("place", [0, 1], ids=["it is on its way", "it waits"])
def test_a_file_found_corrupt_before_archiving_is_archived_after_repair(place: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shipping, "PIECE_PARTS", 1)
    world, store, client = archived()
    store.repeated += (FILES,)
    hash = [hung(client, seed)[0] for seed in (1, 2)][place]
    world.run_until(lambda: all(has(node, hash) for node in world.nodes.values()))
    leader = world.leader("wall", "album")
    world.delay_ms = lambda sender, receiver, lane: 300.0 if lane is Lane.BULK else 0.0
    leader.core.files.found_damaged(hash, leader.core._turn.batch)
    store.run(2_000)
    assert len(names(store, hash)) == 2


def test_a_leader_that_was_briefly_unhealthy_archives_the_pending_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """There may be no successor to archive them."""
    monkeypatch.setattr(ShardReplica, "hand_over", lambda *_: None)
    world, store, client = archived()
    hashes = [hung(client, seed)[0] for seed in (1, 2)]
    core = world.leader("wall", "album").core
    replica = core.replicas[world.shard_of("wall", "album")]
    for event in (HealthEvent.DIVERGENCE_FOUND, HealthEvent.DIVERGENCE_HEALED):
        replica.health = replica.health.after(event, "it differs")
        core.replica_changed(replica, world.now_ms)
        store.run(500)
    assert all(names(store, hash) for hash in hashes)


def test_a_file_referenced_by_two_shards_is_archived_for_the_one_still_led_here() -> None:
    world, store, client = archived()
    leader = world.leader("wall", "album")
    key = next(key for key in map(str, range(100)) if world.shard_of(key, "album") != world.shard_of("wall", "album"))

    def hand_to(node: SimulatedNode) -> None:
        if world.leader(key, "album") is not node:
            world.leader(key, "album").core.replica_set.changes.transfer(world.shard_of(key, "album"), node.name, world.now_ms)
        world.run(500)
        assert world.leader(key, "album") is node

    hand_to(leader)
    hung(client, 1)  # the others wait behind it
    hash, _ = hung(client, 2)
    hung(client, 2, key)
    client.insist(Kind.SEND, key, "take_down", {"name": "film2"}, **ALBUM)
    world.run(100)
    for node in world.nodes.values():
        node.core.replica_set.save_records(None)
    hand_to(world.others(leader)[0])
    store.run(1_000)
    assert names(store, hash)
