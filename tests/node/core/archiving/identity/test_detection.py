"""Tests that nodes detect a replaced archive, backfill it, and report it complete only when it can be restored."""

import pytest

from cluster.node.core.archiving.uploads import Uploads
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.verify import verify, verify_with_plan
from cluster.shard.archive.names import BASES, CODE, ERASED, FILES, HINTS, IDENTITY, NODES, PACKS
from cluster.shard.archive.objects import Upload
from cluster.shard.archive_progress import ArchiveProgress, Backlog, LogHold
from tests.node.core.archiving.archived_cluster import with_cold
from tests.node.core.archiving.identity.archive_checks import CHECK_MS, findings, until_complete, used
from tests.node.core.archiving.large_files import CLUSTER, archived, hung
from tests.node.core.archiving.store import Store, add, leader_of, shard_of, started
from tests.node.restore.restored import record, restored


def emptied(store: Store) -> None:
    """Empty the store, and give every node the time to notice. No base arrives meanwhile."""
    store.objects.clear()
    store.refuses = lambda name: name.startswith(BASES)
    store.run(CHECK_MS + 100)
    assert findings(store.world)
    store.refuses = lambda name: False


def test_racing_nodes_agree_on_one_id() -> None:
    world, store, _ = started()
    archivers = [node.core.archiver for node in world.nodes.values()]
    for each in archivers:
        store._serve(each.take_uploads(), each.uploads)
    for node in world.nodes.values():
        store.answer(node, *node.core.archiver.take_downloads())
    assert len({each.uploads.outgoing[-1].encode() for each in archivers}) == 3
    until_complete(store)
    assert len({each.identity.id for each in archivers}) == 1


@pytest.mark.slow
def test_switching_to_another_archive_and_back_backfills_each() -> None:
    world, first = used()
    for store in (Store(world), first):
        world.restart_all(lose_unsynced=False)
        assert findings(world)
        until_complete(store)
        add(world.client(), store, 30)
        store.run(200)
        assert record(restored(store), "a") == record(world, "a")


@pytest.mark.slow
def test_an_idle_cluster_fills_an_archive_that_was_emptied() -> None:
    world, store = used()
    before = store.names(NODES) + store.names(CODE)
    emptied(store)
    until_complete(store)
    assert store.names(NODES) + store.names(CODE) == before
    assert record(restored(store), "a") == record(world, "a")


@pytest.mark.slow
def test_a_refilled_archive_verifies_without_a_warning() -> None:
    world, store = used()
    emptied(store)
    until_complete(store)
    assert min(store.entries(shard_of(world))) > 1, "the base contains entries that the archived log lacks"
    catalog, plan = verify_with_plan(Archive(store, world.cluster_id.hex()))
    assert (catalog.problems, catalog.gaps, plan.unverified) == ({}, [], [])


@pytest.mark.slow
def test_a_new_leader_distrusts_what_it_learned_about_the_previous_archive() -> None:
    world, store = used()
    leader_of(world, shard_of(world)).crash()
    store.objects.clear()
    store.run(CHECK_MS + 100)
    until_complete(store)
    assert record(restored(store), "a") == record(world, "a")


def test_a_shard_without_a_leader_is_not_confirmed() -> None:
    world, _ = used()
    leader_of(world, shard_of(world)).crash()
    assert findings(world) == ["the archive may be incomplete: not every shard's leader has confirmed its part"]


@pytest.mark.slow
def test_an_archive_without_an_id_gets_one_and_stays_restorable() -> None:
    world, store = used()
    at_ms, before = world.wall_ms, record(world, "a")
    del store.objects[IDENTITY]
    store.refuses = lambda name: name.startswith(BASES)
    world.restart_all(lose_unsynced=False)
    store.run(100)
    add(world.client(), store, 30)
    store.run(200)
    assert IDENTITY in store.objects
    assert (record(restored(store), "a"), record(restored(store, at_ms=at_ms), "a")) == (record(world, "a"), before)


def test_nodes_with_different_archives_are_reported() -> None:
    world, _ = used()
    world.nodes["n1"].core.archiver.identity.id = bytes(16)
    assert findings(world)[0] == "the nodes write to different archives, so none of them is complete"


@pytest.mark.slow
def test_a_damaged_id_is_reported_with_its_remedy() -> None:
    world, store = used()
    store.objects[IDENTITY] = b"rotten"
    store.run(CHECK_MS + 100)
    assert "digest mismatch; delete it" in findings(world)[0]
    emptied(store)
    until_complete(store)


def test_an_object_that_was_in_flight_is_uploaded_again() -> None:
    uploads, arrived = Uploads(), []
    uploads.add(Upload("code/x", bytes), arrived.append)
    (upload,) = uploads.take()
    uploads.pause()
    uploads.on_stored(upload.name, 1.0)
    assert (arrived, uploads.take()) == ([], [])
    uploads.resume()
    assert uploads.take() == [upload]
    uploads.on_stored(upload.name, 2.0)
    assert arrived == [2.0]


def test_an_upload_is_not_retried_after_another_request_for_its_name_succeeds() -> None:
    uploads, arrived = Uploads(), []
    for _ in range(2):  # as when the archive is replaced while a file is in flight
        uploads.drop("file/x")
        uploads.add(Upload("file/x", bytes), arrived.append)
        uploads.take()
    uploads.on_failed("file/x", "timeout", 1.0)
    uploads.on_stored("file/x", 2.0)
    uploads.tick(60_000.0)
    assert (arrived, uploads.take()) == ([2.0], [])


def test_a_released_log_is_not_truncated_before_its_fork() -> None:
    hold = LogHold(ArchiveProgress(1), Backlog())
    hold.fork = 25
    hold.release()
    assert (hold.floor(24), hold.floor(25)) == (0, 25)


@pytest.mark.slow
@pytest.mark.parametrize("kept", [False, True], ids=["emptied", "only the id is gone"])
def test_large_files_are_archived_again_if_the_archive_lacks_them(kept: bool) -> None:
    world, store, client = archived()
    hung(client)
    store.run(1_000)
    files = {name: store.objects[name] for name in store.names(FILES)}
    store.objects = dict(files) if kept else {}  # the store fails the test if a file comes twice
    store.run(CHECK_MS + 100)
    until_complete(store)
    assert store.names(FILES) == list(files) != []
    assert verify(Archive(store, CLUSTER.hex())).problems == {}
    assert all(
        replica.archive.archived.files_checked for node in world.nodes.values() for replica in node.core.replicas.values()
    )


@pytest.mark.slow
def test_an_archive_is_incomplete_until_the_operator_copies_the_packs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    world, store, _ = with_cold()
    packs = {name: store.objects[name] for name in store.names(PACKS)}
    emptied(store)
    store.run(5_000)
    assert findings(world) == [
        f"shard {shard_of(world)}: the archive is missing packs of cold documents and cannot be restored"
    ]
    assert packs.keys() & verify(Archive(store, "")).problems.keys()
    assert record(restored(store, cluster_id=b"another"), "a").state  # this log is so short that it was shipped again in full
    store.objects |= packs
    until_complete(store)
    assert record(restored(store), "a").alive


@pytest.mark.parametrize("folder", [ERASED, HINTS])
def test_a_corrupt_marker_or_hint_does_not_delay_archiving(folder: str) -> None:
    uploads, arrived = Uploads(), []
    uploads.add(Upload(f"{folder}x", bytes), arrived.append)
    uploads.taken_by_another(uploads.take()[0].name)
    assert (len(arrived), uploads.ended, uploads.trouble) == (1, "", "")
