"""Tests that nodes detect objects missing from a store whose ID is unchanged, and upload them again."""

import pytest

from cluster.foundation.config import NodeConfig
from cluster.foundation.session.operations import Kind
from cluster.node.assembly.core import archive_rules
from cluster.node.core.archiving import audit
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.scrub import Scrubber
from cluster.node.core.config import CoreConfig
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import plan_restore
from cluster.node.restore.verify import verify
from cluster.shard.archive.files import parse_file_name
from cluster.shard.archive.identity import bind_to_address
from cluster.shard.archive.names import BASES, CODE, FILES, LOGS, PACKS, day_of
from tests.node.core import nondeterminism
from tests.node.core.archiving.archived_cluster import COLD, with_cold
from tests.node.core.archiving.identity.archive_checks import CHECK_MS, findings, until_complete, used
from tests.node.core.archiving.large_files import CLUSTER, archived, hung, names
from tests.node.core.archiving.store import Store, add, ask, leader_of, shard_of, started
from tests.node.core.files.album import ALBUM
from tests.node.core.world import tallies
from tests.node.restore.restored import record, restored

DAY_MS = ArchiveConfig().base_every_ms
SIZE = 300_000


def delete(store: Store, prefix: str) -> None:
    assert store.names(prefix)
    store.objects = {name: body for name, body in store.objects.items() if not name.startswith(prefix)}


def rolled_back() -> tuple:
    world, store = used()
    backup = dict(store.objects)
    add(world.client(), store, 30)
    store.run(200)
    store.objects = backup
    return world, store


@pytest.mark.slow
def test_a_new_leader_does_not_confirm_a_store_that_was_rolled_back() -> None:
    world, store = rolled_back()
    world.restart_all(lose_unsynced=False)
    until_complete(store)
    assert record(restored(store), "a") == record(world, "a")
    assert len({node.core.replicas[shard_of(world)].archive.archived.refills for node in world.nodes.values()}) == 1


@pytest.mark.slow
def test_later_objects_do_not_hide_a_rollback(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit, "SHARDS_PER_ROUND", 0)  # as if other shards had their turns
    world, store = rolled_back()
    add(world.client(), store, 30)
    store.run(CHECK_MS + 100)
    until_complete(store)
    assert record(restored(store), "a") == record(world, "a")


@pytest.mark.slow
def test_a_restart_does_not_hide_a_rollback_that_later_objects_follow() -> None:
    world, store = rolled_back()
    store.unreadable = lambda name: name.startswith(LOGS)  # the restart is faster than every answer
    add(world.client(), store, 30)
    store.run(200)
    world.restart_all(lose_unsynced=False)
    store.unreadable = lambda name: False
    until_complete(store)
    assert record(restored(store), "a") == record(world, "a")


@pytest.mark.slow
def test_a_shard_tracks_a_bounded_number_of_log_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit, "SHARDS_PER_ROUND", 0)
    monkeypatch.setattr(audit, "LOGS_MAX", 5)
    world, store = used()
    for unreadable, names_kept in ((False, 3), (True, 5)):
        store.unreadable = lambda name, unreadable=unreadable: unreadable and name.startswith(LOGS)
        for _ in range(6):
            add(world.client(), store, 1)
            store.run(110)
        assert len(leader_of(world, shard_of(world)).core.replicas[shard_of(world)].archive.archived.logs) == names_kept


@pytest.mark.slow
@pytest.mark.parametrize("folder", [BASES, CODE])
def test_an_idle_cluster_refills_a_deleted_folder(folder: str) -> None:
    world, store = used()
    delete(store, folder)
    store.refuses = lambda name: True
    store.run(CHECK_MS + 100)
    assert len(findings(world)) == 2, "the store refuses objects, and the archive is incomplete"
    store.refuses = lambda name: False
    until_complete(store)
    assert record(restored(store), "a") == record(world, "a")


@pytest.mark.slow
def test_a_missing_day_in_the_middle_is_detected() -> None:
    world, store, _ = started(ArchiveConfig(every_ms=100, base_every_ms=10 * DAY_MS))
    for _ in range(3):
        until_complete(store)
        add(world.client(), store, 5)
        store.run(CHECK_MS + 100)
        for node in world.nodes.values():
            node.crash(lose_unsynced=False)
        world.now_ms += DAY_MS
        world.boot_all()
        store.run(2_000)
    delete(store, store.folders(LOGS)[1])
    store.run(CHECK_MS + 100)
    until_complete(store)
    assert record(restored(store), "a") == record(world, "a")


def test_a_shard_tracks_the_first_day_and_the_latest_days(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit, "DAYS_MAX", 3)
    logs = [f"log/{day}/{number}" for day in "abcd" for number in (1, 2)]
    assert audit.first_of_days(logs) == ("log/a/1", "log/c/1", "log/d/1")


@pytest.mark.slow
def test_retention_may_delete_the_logs_before_a_base() -> None:
    world, client = tallies("a", core=CoreConfig(archive=ArchiveConfig(every_ms=100, base_every_ms=300)))
    store = Store(world)
    add(client, store, 30)
    store.run(500)
    world.restart_all(lose_unsynced=False)
    outdated = store.names(LOGS)
    until_complete(store)
    store.run(1_000)
    before = store.names(BASES)
    for name in outdated:
        del store.objects[name]
    store.run(CHECK_MS + 100)
    assert (store.names(BASES), findings(world)) == (before, [])


def test_an_idle_node_audits_a_bounded_number_of_shards(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit, "SHARDS_PER_ROUND", 1)
    world, _ = tallies(nodes=1, shards=4, core=CoreConfig(archive=ArchiveConfig(every_ms=50)))
    store, ends = Store(world), []
    until_complete(store)
    store.unreadable = lambda name: name.endswith("/end") and ends.append(name)
    store.run(5 * 1_000)
    assert sorted(ends) == [name for name in store.names(BASES) if name.endswith("/end")]


def test_a_copy_at_another_address_is_another_archive() -> None:
    urls = ("/mnt/a", "file:///mnt/a/", "/mnt/b")
    one, same, other = (
        bind_to_address(bytes(16), archive_rules(NodeConfig("n1", "data", archive=url)).address) for url in urls
    )
    assert one == same != other


@pytest.mark.slow
def test_deleted_files_are_archived_again() -> None:
    _, store, client = archived(base_every_ms=DAY_MS)
    until_complete(store)
    hash, _ = hung(client, size=SIZE)
    store.run(300)
    assert verify(Archive(store, CLUSTER.hex())).files_unarchived == 0
    delete(store, FILES)
    assert verify(Archive(store, CLUSTER.hex())).files_unarchived == 1, "no base names it"
    store.run(CHECK_MS + 100)
    until_complete(store)
    assert names(store, hash)


@pytest.mark.slow
@pytest.mark.parametrize("fails_over", [False, True])
def test_a_file_deleted_while_unreferenced_is_archived_again(monkeypatch: pytest.MonkeyPatch, fails_over: bool) -> None:
    monkeypatch.setattr(audit.Auditor, "_sample_files", lambda *_: None)
    world, store, client = archived(base_every_ms=DAY_MS)
    hash, _ = hung(client, size=SIZE)
    until_complete(store)
    client.insist(Kind.SEND, "wall", "take_down", {"name": "film1"}, **ALBUM)
    delete(store, FILES)
    hung(client, size=SIZE)
    if fails_over:
        world.run(200)
        leader_of(world, world.nodes["n1"].core.routing.shard_of("album", "wall")).crash()
    until_complete(store)
    assert names(store, hash)


@pytest.mark.slow
@pytest.mark.parametrize(("age_days", "copies"), [(1, 1), (4, 2)])
def test_a_file_that_is_referenced_again_needs_no_chunk_that_retention_may_delete(age_days: int, copies: int) -> None:
    world, store, client = archived(base_every_ms=DAY_MS, kept_ms=2 * DAY_MS)
    hash, _ = hung(client, size=SIZE)
    until_complete(store)
    client.insist(Kind.SEND, "wall", "take_down", {"name": "film1"}, **ALBUM)
    (name,) = names(store, hash)
    aged = parse_file_name(name)._replace(day=day_of(world.wall_ms - age_days * DAY_MS))
    store.objects[str(aged)] = store.objects.pop(name)
    hung(client, size=SIZE)
    store.run(300)
    assert len(names(store, hash)) == copies


@pytest.mark.slow
@pytest.mark.parametrize("finder", ["audit", "base"])
def test_deleted_packs_are_reported(monkeypatch: pytest.MonkeyPatch, finder: str) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    world, store, client = with_cold()
    store.run(500)
    delete(store, PACKS)
    assert any(name.startswith(PACKS) for name in plan_restore(Archive(store, "")).catalog.problems)  # it uses an older base
    if finder == "base":
        monkeypatch.setattr(audit, "SHARDS_PER_ROUND", 0)
        monkeypatch.setattr(Scrubber, "begin_round", lambda *_: None)
        client.insist(Kind.CREATE, next(key for key in "bcdefgh" if world.leader(key).core.routing.shard_of("tally", key) == 1))
    store.run(CHECK_MS + 200)
    assert findings(world) == [
        f"shard {shard_of(world)}: the archive is missing packs of cold documents and cannot be restored"
    ]


@pytest.mark.slow
@pytest.mark.parametrize("finder", ["scrub", "client", "move"])
def test_a_damaged_pack_is_reported_until_it_is_replaced(monkeypatch: pytest.MonkeyPatch, finder: str) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    if finder != "scrub":
        monkeypatch.setattr(Scrubber, "begin_round", lambda *_: None)
    world, store, client = with_cold()
    store.run(500)
    packs = {name: store.objects[name] for name in store.names(PACKS)}
    if finder == "move":
        store.objects.clear()
    store.objects |= {name: body[:-1] for name, body in packs.items()}
    if finder == "client":
        assert ask(store, client, Kind.READ, "a").failure is not None
    store.run((7 if finder == "scrub" else 2) * CHECK_MS)
    assert "missing packs" in findings(world)[0]
    store.objects |= packs
    until_complete(store)


@pytest.mark.slow
def test_later_bases_do_not_read_a_pack_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    world, store, client = with_cold()
    store.run(500)
    before, read = len(store.bases(shard_of(world))), []
    store.unreadable = lambda name: name.endswith("#check") and read.append(name)
    client.insist(Kind.CREATE, next(key for key in "bcdefgh" if world.leader(key).core.routing.shard_of("tally", key) == 1))
    store.run(500)
    assert (len(store.bases(shard_of(world))), read, findings(world)) == (before + 1, [], [])


@pytest.mark.slow
def test_a_document_offloaded_to_a_lost_pack_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    monkeypatch.setattr(audit, "SHARDS_PER_ROUND", 0)
    world, store, _ = started(COLD)
    while not store.names(PACKS):
        store.run(10)
    leader = leader_of(world, shard_of(world))
    down, slow = (node for node in world.nodes.values() if node is not leader)
    down.crash()
    leader.core.archiver._bases._queue._every_ms = DAY_MS  # a later base would find it too
    store.objects.clear()
    leader.core.archiver.identity.doubt(world.now_ms)
    store.run(150, without=slow)  # the pack was read back, and SHELVE cannot commit
    store.run(CHECK_MS)
    assert any("missing packs" in each for each in findings(world))


@pytest.mark.slow
def test_a_restore_after_a_heal_has_the_state_of_the_majority() -> None:
    world, outvoted, _ = nondeterminism.with_one_that_differs(core=CoreConfig(archive=ArchiveConfig(every_ms=100)))
    store = Store(world)
    until_complete(store)
    nondeterminism.claim(world.client(nondeterminism.leader_of(world).name), 1, nondeterminism.MARKER)
    world.run_until(lambda: nondeterminism.healed(world))
    store.refuses = lambda name: name.startswith(BASES)
    store.run(300)
    assert "has no current base yet" in findings(world)[-1]
    assert plan_restore(Archive(store, "")).healed == [("board", "a")]
    store.refuses = lambda name: False
    until_complete(store)
    assert plan_restore(Archive(store, "")).healed == []
    assert record(restored(store, loader=lambda node: world.loader(outvoted)), "a", "board") == record(world, "a", "board")
