"""Tests that retention shrinks the archive of a long-running cluster, and that concurrent readers see it consistent."""

from __future__ import annotations

import asyncio
import logging
import threading
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.errors import ArchiveDamaged, InvalidRequest, Unavailable
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId
from cluster.node.archive import retention
from cluster.node.archive.object_store import ObjectStore
from cluster.node.archive.retention import delete_outdated, judge_objects
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.deletions import DeletionHealth
from cluster.node.core.archiving.identity.known_timelines import KnownHistory
from cluster.node.node import Node
from cluster.node.restore.catalog.catalog import Archive, Catalog
from cluster.node.restore.verify import verify
from cluster.raft.lineage import UNFORKED
from cluster.raft.messages import Run
from cluster.shard.archive.bases import decode_end, encode_end
from cluster.shard.archive.files import FileName
from cluster.shard.archive.hints import FileReuseHint
from cluster.shard.archive.history import HistoryName, encode_history
from cluster.shard.archive.logs import encode_log, part_of
from cluster.shard.archive.names import (
    BASES,
    CODE,
    DAY_MS,
    ERASED,
    FILES,
    HINTS,
    LOGS,
    PACKS,
    BaseName,
    day_of,
    log_name,
    pack_name,
    parse_base_name,
)
from cluster.shard.archive.objects import unseal
from cluster.shard.archive.packs import Pack, encode_pack
from cluster.shard.model.document import DocumentCheckpoint
from cluster.shard.model.purge_summary import hash_of
from cluster.tools.local.ports import choose_ports
from tests.node.core.archiving.large_files import archived, hung
from tests.node.core.archiving.store import Store, add, ask, leader_of, shard_of, started
from tests.node.core.files.album import ALBUM
from tests.node.membership.founding import a_cluster, configured
from tests.node.restore.restored import NODE, record, restored

pytestmark = pytest.mark.slow

CLUSTER = "0123456789abcdef" * 2
DAYS = 7
KEPT = 2
KNOWN = KnownHistory(highest_shard=2, timelines={0: 0, 1: 0, 2: 0})


class Written(Store):
    """What a cluster has written in some days. moments: the document `a` as it was, by the time of its shard."""

    moments: dict[int, DocumentCheckpoint]

    @property
    def now_ms(self) -> int:
        """What the nodes take for the present."""
        return self.world.wall_ms + self.world.nodes[NODE].clock_ahead_ms


@pytest.fixture(scope="module")
def written() -> Written:
    world, store, client = started(ArchiveConfig(every_ms=200, base_every_ms=500), cluster_id=bytes.fromhex(CLUSTER))
    written, shard = Written(world), shard_of(world)
    written.objects, written.moments = store.objects, {}
    for _ in range(DAYS):
        add(client, written, 3)
        written.moments[leader_of(world, shard).core.replicas[shard].time_ms] = record(world, "a")
        written.run(5)
        add(client, written, 2)
        written.run(1_000)
        for node in world.nodes.values():
            node.clock_ahead_ms += DAY_MS
    return written


@pytest.fixture
def folder(written: Written, tmp_path: Path) -> ObjectStore:
    for name, body in written.objects.items():
        path = tmp_path / CLUSTER / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(body)
    return ObjectStore(str(tmp_path), CLUSTER)


def outdated(written: Written, folder: ObjectStore) -> list[str]:
    """What the last days do not need."""
    return [name for name, is_outdated in judge_objects(folder, CLUSTER, KEPT, written.now_ms, KNOWN) if is_outdated]


def check_sound(catalog: Catalog) -> None:
    assert (catalog.problems, catalog.gaps, catalog.sources()[1]) == ({}, [], {})


def test_an_archive_is_sound_after_each_object_that_is_deleted(written: Written, folder: ObjectStore) -> None:
    names = outdated(written, folder)
    assert {name.partition("/")[0] + "/" for name in names} == {BASES, LOGS}
    for name in names:
        folder.delete(name)
        check_sound(verify(Archive(folder, CLUSTER)))
    assert outdated(written, folder) == []
    left = Store(written.world)
    left.objects = {name: folder.read(name) for name in folder.names("")}
    assert len(left.objects) == len(written.objects) - len(names)
    assert record(restored(left), "a") == record(written.world, "a")
    for at_ms in sorted(written.moments)[-KEPT:]:
        assert record(restored(left, at_ms=at_ms), "a") == written.moments[at_ms]
    with pytest.raises(InvalidRequest, match="reaches back to ") as told:
        restored(left, at_ms=min(written.moments))
    begins = datetime.strptime(told.value.message.partition("back to ")[2][:16], "%Y-%m-%d %H:%M").replace(tzinfo=UTC)
    assert restored(left, at_ms=begins.timestamp() * 1000)


def test_an_erased_key_leaves_the_archive_of_an_idle_cluster(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("cluster.node.core.retention.purger.ROUND_MS", 200.0)
    config = ArchiveConfig(every_ms=200, base_every_ms=500, kept_ms=KEPT * DAY_MS)
    world, store, client = started(config, cluster_id=bytes.fromhex(CLUSTER))
    gone, reused = DocumentId("tally", "private-key"), "reused"
    client.create(gone.key, reused)
    for key in (gone.key, reused):
        client.result(Kind.ERASE, key, "", {"reason": "on request"})
    for day in range(DAYS + 1):
        store.run(1_000)
        if day == 2:
            client.create(reused)
            store.run(250)
            assert record(restored(store), reused) == record(world, reused)
        for node in world.nodes.values():
            node.clock_ahead_ms += DAY_MS
    for name, body in store.objects.items():
        (tmp_path / CLUSTER / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / CLUSTER / name).write_bytes(body)

    def mentions(name: str) -> bool:
        body = store.objects[name]
        frames = unseal(name, body, CLUSTER, object)[1] if name.startswith((BASES, LOGS)) else []
        return any(form in data for data in (body, *frames) for form in (gone.key.encode(), hash_of(CLUSTER, gone)))

    traces = set(filter(mentions, store.objects))
    assert {name.partition("/")[0] + "/" for name in traces} == {BASES, LOGS, ERASED}
    verdicts = judge_objects(ObjectStore(str(tmp_path), CLUSTER), CLUSTER, KEPT, world.wall_ms + DAYS * DAY_MS, KNOWN)
    expired = {name for name, is_outdated in verdicts if is_outdated}
    assert traces <= expired
    for name in expired:
        del store.objects[name]
    assert record(restored(store), reused) == record(world, reused)


@pytest.mark.extended
def test_unneeded_packs_are_deleted_and_cold_documents_can_be_restored(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """One document rests from the first day on, the others are used each day and left to the archive again."""
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    cold = ArchiveConfig(every_ms=200, base_every_ms=500, cold_after_ms=1_000, cold_bytes_min=0)
    world, store, client = started(cold, cluster_id=bytes.fromhex(CLUSTER))
    for key in "bcdefg":
        assert client.insist(Kind.CREATE, key).failure is None
    for _ in range(DAYS):
        for key in "bcdefg":
            while ask(store, client, Kind.SEND, key, "add", {"amount": 1}).failure is not None:
                store.run(100)  # a leader whose clock was set gives up its shard
        store.run(3_000)
        for node in world.nodes.values():
            node.clock_ahead_ms += DAY_MS
    store.run(1_000)
    for name, body in store.objects.items():
        path = tmp_path / CLUSTER / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(body)
    now_ms = world.wall_ms + world.nodes[NODE].clock_ahead_ms
    verdicts = judge_objects(ObjectStore(str(tmp_path), CLUSTER), CLUSTER, KEPT, now_ms, KNOWN)
    names = [name for name, is_outdated in verdicts if is_outdated]
    assert any(name.startswith(PACKS) for name in names)
    for name in names:
        del store.objects[name]
    check_sound(verify(Archive(store, CLUSTER)))
    replies = {key: ask(store, client, Kind.READ, key) for key in "abg"}
    assert {key: (reply.failure, reply.index) for key, reply in replies.items()} == {
        "a": (None, 1),
        "b": (None, DAYS + 1),
        "g": (None, DAYS + 1),
    }


def oldest_kept(written: Written, folder: ObjectStore) -> BaseName:
    """The base that replaces the outdated ones of the shard of `a`."""
    names = outdated(written, folder)
    kept = [parse_base_name(name) for name in written.names(BASES) if name.endswith("/end") and name not in names]
    return next(each for each in kept if each.shard == shard_of(written.world))


def overwrite(folder: ObjectStore, name: str, body: bytes) -> None:
    folder.delete(name)
    folder.create(name, body)


def test_a_base_whose_pack_is_missing_or_damaged_replaces_no_older_one(written: Written, folder: ObjectStore) -> None:
    before, base = outdated(written, folder), oldest_kept(written, folder)
    end = decode_end(folder.read(base.end), CLUSTER, base)
    pack = pack_name(end.now_ms, NODE, 1, 1, Pack([], []).digest)
    body = encode_pack(CLUSTER, 1, pack, Pack([], []))
    overwrite(folder, base.end, encode_end(CLUSTER, 1, base, replace(end, packs=(pack,))))
    assert set(outdated(written, folder)) < set(before)
    folder.create(pack, body[:-1])
    assert set(outdated(written, folder)) < set(before)
    overwrite(folder, pack, body)
    assert outdated(written, folder) == before


def test_a_base_with_damaged_records_replaces_no_older_one(written: Written, folder: ObjectStore, caplog) -> None:  # type: ignore[no-untyped-def]
    before, name = outdated(written, folder), oldest_kept(written, folder).records(0)
    overwrite(folder, name, folder.read(name)[:-1])
    assert set(outdated(written, folder)) < set(before)
    assert f"{name} is damaged" in caplog.text


def test_nothing_is_deleted_while_code_is_damaged_or_missing(written: Written, folder: ObjectStore) -> None:
    (name,) = folder.names(CODE)
    overwrite(folder, name, folder.read(name)[:-1])
    assert_refused(written, folder, f"{name} is damaged")
    folder.delete(name)
    assert_refused(written, folder, f"{name} is missing")


@pytest.mark.parametrize(("shard", "timeline"), [(3, 0), (1, 1)])
@pytest.mark.parametrize("kind", [BASES, LOGS])
def test_nothing_is_deleted_while_another_history_exists(
    written: Written, folder: ObjectStore, kind: str, shard: int, timeline: int
) -> None:
    base = oldest_kept(written, folder)
    if kind == BASES:
        other = base._replace(shard=shard, timeline=timeline)
        folder.create(other.end, encode_end(CLUSTER, 1, other, decode_end(folder.read(base.end), CLUSTER, base)))
    else:
        part = part_of(shard, UNFORKED.with_fork(5) if timeline else UNFORKED, 10, 9)
        folder.create(log_name(written.now_ms - DAYS * DAY_MS, "n9", 1, 1), encode_log(CLUSTER, 1, [(part, [])]))
    assert_refused(written, folder, f"shard {shard} in timeline {timeline}, which is unknown")


def assert_refused(written: Written, folder: ObjectStore, why: str) -> None:
    """Retention gives up before it finds anything outdated."""
    with pytest.raises(ArchiveDamaged, match=why):
        any(is_outdated for _, is_outdated in judge_objects(folder, CLUSTER, KEPT, written.now_ms, KNOWN))


def test_a_hint_keeps_an_old_file_for_as_long_as_a_new_one_would_stay(written: Written, folder: ObjectStore) -> None:
    long_ago, today = day_of(written.now_ms - 2 * DAYS * DAY_MS), day_of(written.now_ms)
    kept = [str(FileName("a" * 64, 0, long_ago)), str(FileReuseHint("a" * 64, today))]
    deleted = [str(FileName("b" * 64, 0, long_ago)), str(FileReuseHint("b" * 64, long_ago))]
    for name in kept + deleted:
        folder.create(name, b"")
    assert sorted(name for name in outdated(written, folder) if name.startswith((FILES, HINTS))) == deleted


@pytest.mark.parametrize("expired", [FILES, LOGS])
def test_a_shard_that_a_recovery_has_abandoned_keeps_no_data(written: Written, folder: ObjectStore, expired: str) -> None:
    long_ago_ms = written.now_ms - 2 * DAYS * DAY_MS
    names = {LOGS: log_name(long_ago_ms, "n9", 1, 1), FILES: str(FileName("a" * 64, 0, day_of(long_ago_ms + DAY_MS)))}
    folder.create(names[LOGS], encode_log(CLUSTER, 1, [(part_of(3, UNFORKED, 5, 5), [Run(5, 1, [b""])])]))
    folder.create(names[FILES], b"")
    assert (names[expired], True) in judge_objects(folder, CLUSTER, KEPT, written.now_ms, KNOWN._replace(highest_shard=3))


def test_old_commands_are_deleted_at_the_same_age_as_other_data(written: Written, folder: ObjectStore) -> None:
    names = []
    for ago in (0, KEPT, DAYS - 1, DAYS):
        day = day_of(written.now_ms - ago * DAY_MS)
        names.append(str(HistoryName(bytes(16), (1, 1), (1, 9), day, NODE, 1, ago)))
        folder.create(names[-1], encode_history(CLUSTER, 1, names[-1], []))
    assert set(names).intersection(outdated(written, folder)) == set(names[2:])
    check_sound(verify(Archive(folder, CLUSTER)))
    folder.create("history/x", b"")
    assert list(verify(Archive(folder, CLUSTER)).problems) == ["history/x"]


def test_large_files_are_deleted_some_days_after_their_last_document(tmp_path: Path) -> None:
    world, store, client = archived()
    gone, _ = hung(client, 1)
    kept, _ = hung(client, 2)
    for day in range(DAYS):
        store.run(1_000)
        if day == 1:
            assert ask(store, client, Kind.SEND, "wall", "take_down", {"name": "film1"}, **ALBUM).failure is None
        for node in world.nodes.values():
            node.clock_ahead_ms += DAY_MS
        while ask(store, client, Kind.SEND, "wall", "take_down", {"name": "no film"}, **ALBUM).failure is not None:
            store.run(100)
    store.run(1_000)
    for name, body in store.objects.items():
        path = tmp_path / CLUSTER / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(body)
    folder = ObjectStore(str(tmp_path), CLUSTER)
    now_ms = world.wall_ms + world.nodes[NODE].clock_ahead_ms
    held = list(judge_objects(folder, CLUSTER, DAYS - 1, now_ms, KNOWN))
    assert not any(name.startswith(FILES) for name, is_outdated in held if is_outdated), "a moment of these days has it"
    for _ in range(2):  # the first time, bases are still there that name it
        for name in [name for name, is_outdated in judge_objects(folder, CLUSTER, KEPT, now_ms, KNOWN) if is_outdated]:
            folder.delete(name)
    assert {name.split("/")[1] for name in folder.names(FILES)} == {kept}
    assert gone != kept
    check_sound(verify(Archive(folder, CLUSTER)))


class Reader:
    """Lists the log while it is deleted, and everything else before. Reads afterwards."""

    def __init__(self, folder: ObjectStore, names: list[str]) -> None:
        listed = [name for name in folder.names("") if not name.startswith(LOGS)]
        for name in names[: len(names) - 2]:
            folder.delete(name)
        self._listed = listed + folder.names(LOGS)
        for name in names:
            folder.delete(name)
        self._folder, self._deleted = folder, names

    def read(self, name: str) -> bytes:
        if name in self._deleted:  # a listing that follows a failed read is current
            self._listed = [each for each in self._listed if each != name]
        return self._folder.read(name)

    def names(self, prefix: str) -> list[str]:
        return [name for name in self._listed if name.startswith(prefix)]


def test_deletion_during_a_read_is_harmless(written: Written, folder: ObjectStore) -> None:
    reader = Reader(folder, outdated(written, folder))
    check_sound(verify(Archive(reader, CLUSTER)))


def test_remains_of_a_base_are_deleted_and_unreadable_objects_are_kept(
    written: Written, folder: ObjectStore, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    names = outdated(written, folder)
    end = next(name for name in names if name.endswith("/end"))
    log, empty = [name for name in names if name.startswith(LOGS)][:2]
    folder.delete(end)
    (tmp_path / CLUSTER / log).write_bytes(b"MOOT\1" + b"\xff" * 100)
    (tmp_path / CLUSTER / empty).write_bytes(b"")
    assert outdated(written, folder) == [name for name in names if name not in (end, log, empty)]
    assert f"{log} cannot be read, so it is kept" in caplog.text


# -- whose turn it is ------------------------------------------------------------------------------------------------


async def test_only_the_leader_of_the_system_shard_deletes_and_only_once_all_leaders_confirm(
    monkeypatch, caplog, folder
) -> None:
    monkeypatch.setattr(retention, "LOOK_EVERY_S", 0)
    monkeypatch.setattr(retention, "RETRY_S", 0)
    health = DeletionHealth()
    ran, loop, asked = asyncio.Event(), asyncio.get_running_loop(), []
    monkeypatch.setattr(retention, "_delete", lambda *arguments: loop.call_soon_threadsafe(ran.set))

    def leads() -> bool:
        assert not ran.is_set()
        asked.append(True)
        return len(asked) >= 3

    async def known() -> KnownHistory:
        if len(asked) == 3:
            raise KeyError("a malformed status")
        assert health.is_failing
        return KNOWN if len(asked) > 4 else KNOWN._replace(timelines={})

    task = asyncio.create_task(delete_outdated(folder, CLUSTER, 14, leads, known, health))
    task.add_done_callback(lambda _: ran.set())
    await ran.wait()
    assert len(asked) == 5
    assert "a malformed status" in caplog.text
    assert caplog.text.count("not every shard's leader has confirmed") == 1
    task.cancel()


@pytest.mark.slow
async def test_real_nodes_confirm_their_timelines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retention, "LOOK_EVERY_S", 0.1)
    monkeypatch.setattr(retention, "RETRY_S", 0.1)
    runs, loop = asyncio.Queue(), asyncio.get_running_loop()
    monkeypatch.setattr(retention, "_delete", lambda *arguments: loop.call_soon_threadsafe(runs.put_nowait, arguments[3]))
    (tmp_path / "archive").mkdir()
    archived = {"archive": str(tmp_path / "archive"), "archive_every_ms": 100}
    async with a_cluster(tmp_path, shard_count=2, **archived) as (_, address):
        assert (await runs.get()).timelines == {0: 0, 1: 0, 2: 0}
        second = Node(configured(tmp_path / "n2", "n2", choose_ports(1, 3)[0], join=(address,), **archived))
        await second.start()
        try:
            async with asyncio.timeout(60):
                while not (forwarded := await retention.restorable_shards(second.gateways.status_of, ["n1"])):  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
        finally:
            await second.stop()
    assert set(forwarded) <= {(0, 0), (1, 0), (2, 0)}


async def test_only_nodes_that_respond_and_share_an_archive_confirm_shards() -> None:
    def confirming(archive_id: str, shard: int) -> dict:
        return {"archive": {"archive_id": archive_id, "restorable": [{"shard_id": shard, "line": 7}]}}

    statuses = {"a": confirming("01", 0), "b": confirming("01", 1), "moved": confirming("02", 2), "old": {"archive": {}}}

    async def status_of(node: str) -> dict:
        if node == "down":
            raise Unavailable("no connection")
        return statuses[node]

    assert await retention.restorable_shards(status_of, ["a", "down", "old", "b"]) == [(0, 7), (1, 7)]
    assert await retention.restorable_shards(status_of, ["a", "b", "moved"]) == []


@pytest.fixture
def run(written: Written, folder: ObjectStore, monkeypatch: pytest.MonkeyPatch):  # type: ignore[no-untyped-def]
    """Deletes once, as the thread of a node does on the last day."""
    monkeypatch.setattr(retention, "PAUSE_S", 0)
    monkeypatch.setattr(retention, "wall_ms", lambda: written.now_ms)
    return lambda stopped, health=None: retention._delete(folder, CLUSTER, KEPT, KNOWN, stopped, health or DeletionHealth())


def test_a_node_deletes_until_it_stops(run, written: Written, folder: ObjectStore, monkeypatch) -> None:  # type: ignore[no-untyped-def]
    names, stopped = outdated(written, folder), threading.Event()
    delete = folder.delete
    monkeypatch.setattr(folder, "delete", lambda name: (delete(name), stopped.set()))
    run(stopped)
    assert outdated(written, folder) == names[1:]
    run(threading.Event())
    assert outdated(written, folder) == []


def test_a_store_that_refuses_is_named_in_the_log(run, monkeypatch, caplog) -> None:  # type: ignore[no-untyped-def]
    def refuse(store: ObjectStore, name: str) -> None:
        raise Unavailable("403 Forbidden")

    monkeypatch.setattr(ObjectStore, "delete", refuse)
    caplog.set_level(logging.INFO, retention.__name__)
    run(threading.Event())
    [told] = caplog.records
    assert (told.levelname, "403 Forbidden" in told.message, told.exc_info) == ("WARNING", True, None)


@pytest.mark.parametrize("fault", ["denied", "bug", "corrupt"])
def test_a_run_that_keeps_expired_objects_is_reported_until_one_succeeds(run, written, folder, tmp_path, monkeypatch, fault):
    health = DeletionHealth()
    log = tmp_path / CLUSTER / next(name for name in outdated(written, folder) if name.startswith(LOGS))
    intact = log.read_bytes()
    with monkeypatch.context() as patched:
        if fault == "corrupt":
            log.write_bytes(b"")
        else:
            patched.setattr(folder, "delete", Mock(side_effect=Unavailable("403") if fault == "denied" else KeyError()))
        run(threading.Event(), health)
    assert {"denied": "403", "bug": "KeyError", "corrupt": f"{log.name} cannot be read"}[fault] in health.retention_trouble
    log.write_bytes(intact)
    run(threading.Event(), health)
    assert not health.is_failing


def test_a_large_file_stays_while_its_shard_gets_no_base(tmp_path: Path) -> None:
    """Only the log says that a document names it, and no node would ship it again."""
    world, store, client = archived()
    hung(client, 1)
    store.run(1_000)
    shard = world.shard_of("wall", ALBUM["space"])
    before = set(store.objects)
    hash, _ = hung(client, 2)
    for _ in range(KEPT + 4):
        store.run(500)
        for node in world.nodes.values():
            node.clock_ahead_ms += DAY_MS
        world.tell_system("isolate", {"shard": 9, "index": len(store.objects), "offset": 0, "reason": "time passes"})
    store.run(500)
    for name, body in store.objects.items():
        base = parse_base_name(name)
        if name in before or base is None or base.shard != shard:
            path = tmp_path / CLUSTER / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(body)
    now_ms = world.wall_ms + world.nodes[NODE].clock_ahead_ms
    verdicts = judge_objects(ObjectStore(str(tmp_path), CLUSTER), CLUSTER, KEPT, now_ms, KNOWN)
    assert [is_outdated for name, is_outdated in verdicts if name.startswith(FILES + hash)] == [False]
