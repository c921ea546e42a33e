"""Tests for `moot backup`: how it describes an archive, and the directory that it restores."""

from __future__ import annotations

import asyncio
import json
import shutil
from base64 import b64encode
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner, Result

from cluster.cli.app import app
from cluster.cli.archive_options import ArchiveLocation
from cluster.cli.backup.plan import cut_fields, say_cut
from cluster.cli.backup.restore_target import claim_directory
from cluster.errors import ConfigurationInvalid, InvalidRequest, StorageFull, Unavailable
from cluster.foundation.humanize import moment
from cluster.ids import NodeId, ShardId
from cluster.node.archive.encryption import ACCEPT_UNENCRYPTED, ArchiveKeys
from cluster.node.archive.object_store import Created, ObjectStore
from cluster.node.membership.bootstrap import bootstrap
from cluster.node.membership.cluster_file import load_cluster_file
from cluster.node.membership.data_directory import load_directory_identity
from cluster.node.restore.catalog.catalog import Archive, Catalog, read_catalog
from cluster.node.restore.catalog.dependencies import listed_files
from cluster.node.restore.restore import Restore
from cluster.raft.lineage import Lineage
from cluster.shard.archive.files import FileName, Piece, encode_piece
from cluster.shard.archive.logs import decode_log
from cluster.shard.archive.names import log_name
from cluster.shard.storage.files import PART_BYTES
from tests.cli.scripted import ScriptedNode, typed
from tests.node.core.archiving.store import Store, add, started
from tests.node.membership.founding import configured
from tests.node.restore.planning.bank import Bank

CLUSTER = "0123456789abcdef" * 2
runner = CliRunner()


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder to which a cluster has written."""
    _, store, client = started(cluster_id=bytes.fromhex(CLUSTER))
    add(client, store, 5)
    store.run(500)
    return saved(store, tmp_path_factory.mktemp("archive"))


def saved(store: Store, folder: Path) -> Path:
    """Write the objects of a store to a folder."""
    for name, body in store.objects.items():
        path = folder / CLUSTER / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(body)
    return folder


@pytest.fixture
def archive(written: Path, tmp_path: Path) -> Path:
    """A copy of it, which a test may change."""
    return Path(shutil.copytree(written, tmp_path / "archive"))


def moot(*arguments: object) -> Result:
    return runner.invoke(app, ["backup", *map(str, arguments)])


def test_list_shows_the_restorable_time_range(archive: Path) -> None:
    shown = moot("list", archive)
    assert shown.exit_code == 0
    assert CLUSTER in shown.output
    assert shown.output.count("2023-11-14 22:13:2") == 2
    (row,) = json.loads(moot("list", archive, "--json").output)["clusters"]
    assert (row["cluster"], row["shards"], row["missing"], row["problems"]) == (CLUSTER, 3, [], {})
    assert row["newest_ms"] - 60_000 < row["oldest_ms"] <= row["newest_ms"] + 1_000


def test_list_does_not_report_a_nonexistent_shard_as_missing(archive: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A restored cluster may have a gap in the ids of its shards. Here the catalog guesses one more."""

    def guessed(archive: Archive, **options: Any) -> Catalog:
        catalog = read_catalog(archive, **options)
        catalog.timelines.add(ShardId(3), Lineage())
        return catalog

    monkeypatch.setattr("cluster.node.restore.restore.read_catalog", guessed)
    (row,) = json.loads(moot("list", archive, "--json").output)["clusters"]
    assert (row["shards"], row["missing"]) == (3, [])


def test_list_counts_a_shard_that_cannot_be_restored(archive: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sources = Catalog.sources

    def damaged(catalog: Catalog) -> Any:
        found, missing = sources(catalog)
        del found[ShardId(2)]
        return found, {**missing, ShardId(2): "shard 2 has no base"}

    monkeypatch.setattr(Catalog, "sources", damaged)
    (row,) = json.loads(moot("list", archive, "--json").output)["clusters"]
    assert (row["shards"], row["missing"]) == (3, ["shard 2 has no base"])


def test_a_location_without_an_archive_is_reported(tmp_path: Path) -> None:
    assert moot("list", tmp_path).exit_code == 1
    shown = moot("restore", tmp_path, tmp_path / "n1")
    assert shown.exit_code == 2
    assert "no cluster has an archive in" in shown.output
    assert not (tmp_path / "n1").exists()


def test_restore_creates_a_directory_with_a_new_identity(archive: Path, tmp_path: Path) -> None:
    target = tmp_path / "n1"
    shown = moot("restore", archive, target, "--node-id", "eu-1")
    assert shown.exit_code == 0, shown.output
    assert f"moot node start --node-id eu-1 --data-dir {target} --host ADDRESS --archive {archive}\n" in shown.output
    cluster, identity = load_cluster_file(target), load_directory_identity(target)
    assert cluster is not None
    assert identity is not None
    assert cluster.cluster_id == identity.cluster_id != bytes.fromhex(CLUSTER)
    assert identity.node_id == "eu-1"
    before = sorted(target.rglob("*"))
    again = moot("restore", archive, target)
    assert (again.exit_code, sorted(target.rglob("*"))) == (4, before)
    assert "is not empty" in again.output
    assert len(list((archive / CLUSTER / "restores").iterdir())) == 1


def test_a_dry_run_prints_the_plan_and_writes_nothing(archive: Path, tmp_path: Path) -> None:
    before = sorted(tmp_path.rglob("*"))
    shown = moot("restore", archive, tmp_path / "n1", "--dry-run")
    assert (shown.exit_code, "80000000-ffffffff" in shown.output, "would have 3 shards" in shown.output) == (0, True, True)
    row = json.loads(moot("restore", archive, tmp_path / "n1", "--dry-run", "--json").output)
    assert [(each["shard"], each["end"]) for each in row["plan"]] == [(0, 0), (1, 1 << 31), (2, 1 << 32)]
    assert all((archive / CLUSTER / each["base"] / "end").exists() and each["last_entry"] for each in row["plan"])
    assert (row["left_out"], row["unverified"], sorted(tmp_path.rglob("*"))) == ([], [], before)


@pytest.mark.slow
def test_a_restore_ends_before_a_gap_only_on_request(tmp_path: Path) -> None:
    bank = Bank(cluster_id=bytes.fromhex(CLUSTER))
    shard = bank.open(bank.a).shard_of(bank.a)
    for _ in range(2):
        bank.pay(bank.a, bank.a)
        bank.store.run(500)
    del bank.store.objects[read_catalog(Archive(bank.store, CLUSTER)).timelines[shard, 0].chain(None)[-2].name]
    folder = saved(bank.store, tmp_path / "archive")
    refused = moot("restore", folder, tmp_path / "n1")
    assert (refused.exit_code, "--before-gaps" in refused.output) == (6, True)
    done = moot("restore", folder, tmp_path / "n1", "--before-gaps")
    assert (done.exit_code, f"shard {shard} ends before a gap, and loses its commands after" in done.output) == (0, True)
    assert "do not need them" not in done.output


@pytest.mark.parametrize("shard", [0, 1])
@pytest.mark.parametrize(
    ("cause", "details"),
    [
        ("before_gaps", {"until_ms": 1}),
        ("hidden", {"object": "log"}),
        ("left_out", {"in_latest": True, "entries": 1, "commands": 1, "since_ms": 0, "more_in_base": False}),
    ],
)
def test_only_an_early_end_of_shard_0_warns_of_an_earlier_retention(shard: int, cause: str, details: dict[str, Any]) -> None:
    lines: list[str] = []
    say_cut(cut_fields(None) | {cause: [{"shard": shard, **details}]}, show=lambda text, style: lines.append(text))
    assert sum("retention" in line for line in lines) == (shard == 0)


def damage_newest_logs(archive: Path) -> None:
    for path in (archive / CLUSTER / "log").glob("*/*"):
        if path == max(path.parent.glob(path.name.partition("-")[0] + "-*")):
            path.write_bytes(path.read_bytes()[:-5])


def test_a_restore_drops_a_corrupt_log_tail_only_on_request(archive: Path, tmp_path: Path) -> None:
    damage_newest_logs(archive)
    assert (moot("list", archive).exit_code, "cannot be restored" in moot("verify", archive).output) == (1, True)
    refused = moot("restore", archive, tmp_path / "n1")
    assert (refused.exit_code, "--skip-unreadable" in refused.output, (tmp_path / "n1").exists()) == (6, True, False)
    planned = moot("restore", archive, tmp_path / "n1", "--skip-unreadable", "--dry-run")
    assert (planned.exit_code, "loses any later commands" in planned.output) == (0, True)


def test_a_restore_with_json_warns_before_it_writes(archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def create(self: ObjectStore, name: str, body: bytes) -> Created:
        raise KeyboardInterrupt

    damage_newest_logs(archive)
    monkeypatch.setattr(ObjectStore, "create", create)
    shown = moot("restore", archive, tmp_path / "n1", "--skip-unreadable", "--json")
    assert not (tmp_path / "n1").exists()
    for warning in ("is damaged", "loses any later commands", "last command"):
        assert (warning in shown.stderr, warning in shown.stdout) == (True, False)


def test_a_restore_warns_of_a_damaged_log_object_that_seems_harmless(archive: Path, tmp_path: Path) -> None:
    logs = archive / CLUSTER / "log"
    for node in {path.name.partition("-")[0] for path in logs.glob("*/*")}:
        path = archive / CLUSTER / log_name(0, NodeId(node), 0, 1)
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(b"damaged")
    shown = moot("restore", archive, tmp_path / "n1", "--dry-run")
    assert (shown.exit_code, "any commands that only they hold are lost" in shown.output) == (0, True)


@pytest.mark.slow
def test_a_plan_shows_when_each_shard_ends(tmp_path: Path) -> None:
    bank = Bank(cluster_id=bytes.fromhex(CLUSTER))
    bank.open(bank.a, bank.b)
    bank.store.run(2_000)
    bank.pay(bank.b, bank.b)
    bank.store.run(500)
    shown = moot("restore", saved(bank.store, tmp_path / "archive"), tmp_path / "n1", "--json")
    ends = {each["shard"]: each["last_ms"] for each in json.loads(shown.stdout)["plan"]}
    assert ends[bank.shard_of(bank.a)] + 2_000 <= ends[bank.shard_of(bank.b)]
    assert all(moment(ms, seconds=True) in shown.stderr for ms in ends.values())


@pytest.mark.parametrize("missing", [None, 0, 1, 2])
def test_a_listing_reveals_a_partly_uploaded_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, missing: int | None) -> None:
    monkeypatch.setattr("cluster.node.core.archiving.files.PIECE_PARTS", 1)
    store, files = ObjectStore(str(tmp_path), CLUSTER), {"a" * 64: 1, "b" * 64: PART_BYTES}
    for hash, rest in files.items():
        for number in {0, 1, 2} - {missing}:
            piece = Piece(2 * PART_BYTES + rest, [bytes(rest if number == 2 else PART_BYTES)])
            store.create(str(FileName(hash, number, "2026-01-01")), encode_piece(CLUSTER, hash, number, piece))
    assert listed_files(Archive(store, CLUSTER)) == (set(files) if missing is None else set())


def test_a_killed_restore_is_recognized(archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    killed = tmp_path / "killed"

    def run(self: Restore, now_ms: int) -> Iterator[str]:
        shutil.copytree(tmp_path / "n1", killed, ignore=shutil.ignore_patterns("store"))
        yield "log/x"

    monkeypatch.setattr(Restore, "run", run)
    assert moot("restore", archive, tmp_path / "n1").exit_code == 0
    with pytest.raises(ConfigurationInvalid, match="unfinished restore"):
        asyncio.run(bootstrap(configured(killed)))
    assert "unfinished restore" in moot("restore", archive, killed).output
    assert "is not empty" in moot("restore", archive, tmp_path / "n1").output


@pytest.mark.slow
def test_all_commands_report_what_the_consistent_cut_leaves_out(tmp_path: Path) -> None:
    bank = Bank(cluster_id=bytes.fromhex(CLUSTER))
    bank.open(bank.a, bank.b)
    sender = bank.leader(bank.a)
    if sender is bank.leader(bank.b):
        sender = bank.world.others(sender)[0]
        bank.leader(bank.a).core.replica_set.changes.transfer(bank.shard_of(bank.a), sender.name, bank.world.now_ms)
        bank.store.run(1_000)
    bank.store.refuses = lambda name: f"/{sender.name}-" in name
    bank.pay(bank.a, bank.b)
    bank.store.run(500)
    folder = saved(bank.store, tmp_path / "archive")
    for command in (("list", folder), ("verify", folder), ("restore", folder, tmp_path / "n1")):
        shown = moot(*command)
        assert (shown.exit_code, f"shard {bank.shard_of(bank.b)}: 1 entry with 1 command since" in shown.output) == (0, True)
    (left_out,) = json.loads(moot("restore", folder, tmp_path / "n2", "--json").stdout)["left_out"]
    assert (left_out["shard"], left_out["entries"], left_out["commands"]) == (bank.shard_of(bank.b), 1, 1)
    latest = moot("restore", folder, tmp_path / "n3", "--latest")
    assert ("leaves out" in latest.output, "may be lost or repeated" in latest.output) == (False, True)


@pytest.mark.parametrize(
    ("at", "told"),
    [
        ("yesterday", "not a valid time"),
        ("2999-01-01 00:00Z", "in the future"),
        ("2001-01-01 10:00+02:00", "reaches back to 2023-11-14 22:14 UTC"),
    ],
)
def test_an_unrestorable_point_in_time_is_rejected(archive: Path, tmp_path: Path, at: str, told: str) -> None:
    refused = moot("restore", archive, tmp_path / "n1", "--at", at)
    assert refused.exit_code in (2, 6)
    assert told in refused.output
    assert not (tmp_path / "n1").exists()


def test_the_requested_point_in_time_is_restored(archive: Path, tmp_path: Path) -> None:
    shown = moot("restore", archive, tmp_path / "n1", "--at", "2023-11-14T23:13:22.9+01:00")
    assert "up to 2023-11-14 22:13:22 UTC" in shown.output


def test_a_damaged_object_is_named_and_nothing_is_restored(archive: Path, tmp_path: Path) -> None:
    assert moot("verify", archive).exit_code == 0
    shutil.rmtree(archive / CLUSTER / "base")
    damaged, name = next(
        (path, path.relative_to(archive / CLUSTER).as_posix())
        for path in (archive / CLUSTER / "log").glob("*/*")
        if any((part.shard, part.first) == (0, 1) for part, _ in decode_log("", path.read_bytes(), CLUSTER))
    )
    damaged.write_bytes(damaged.read_bytes()[:-1])
    shown = moot("verify", archive)
    assert (shown.exit_code, f"{name} is damaged" in shown.output) == (1, True)
    (tmp_path / "n1").mkdir()
    refused = moot("restore", archive, tmp_path / "n1")
    assert refused.exit_code == 6
    assert "shard 0" in refused.output
    assert list((tmp_path / "n1").iterdir()) == []


def test_a_restore_that_fails_half_way_leaves_nothing_behind(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run(self: Restore, now_ms: int) -> Iterator[str]:
        yield "log/x"
        raise StorageFull("the disk is full")

    monkeypatch.setattr(Restore, "run", run)
    (tmp_path / "there").mkdir()
    for name in ("new", "there"):
        refused = moot("restore", archive, tmp_path / name)
        assert (refused.exit_code != 0, "the disk is full" in refused.output) == (True, True)
    assert not (tmp_path / "new").exists()
    assert list((tmp_path / "there").iterdir()) == []


def test_a_restore_keeps_a_directory_that_another_has_filled_meanwhile(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = tmp_path / "n1"
    assert moot("restore", archive, tmp_path / "other").exit_code == 0
    cluster = load_cluster_file(tmp_path / "other")

    def overtaken(self: ArchiveLocation, cluster: str) -> int:
        (tmp_path / "other").rename(target)
        return 2

    monkeypatch.setattr(ArchiveLocation, "record_restore", overtaken)
    refused = moot("restore", archive, target)
    assert load_cluster_file(target) == cluster
    assert (refused.exit_code, "is not empty" in refused.output) == (4, True)


def test_two_restores_never_share_a_directory(archive: Path, tmp_path: Path) -> None:
    with claim_directory(tmp_path / "n1"):
        refused = moot("restore", archive, tmp_path / "n1")
    assert (refused.exit_code, "another restore" in refused.output) == (4, True)
    assert list((tmp_path / "n1").iterdir()) == []
    assert moot("restore", archive, tmp_path / "n1").exit_code == 0


def test_an_interrupted_restore_deletes_only_its_own_files(archive: Path, tmp_path: Path) -> None:
    outer = tmp_path / "moot"
    with suppress(KeyboardInterrupt), claim_directory(outer):
        (outer / "store").mkdir()
        assert moot("restore", archive, outer / "n1").exit_code == 0
        raise KeyboardInterrupt
    assert list(outer.glob("*")) == [outer / "n1"]


def test_a_read_only_archive_is_sufficient(archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def create(self: ObjectStore, name: str, body: bytes) -> Created:
        raise Unavailable("403 Forbidden")

    monkeypatch.setattr(ObjectStore, "create", create)
    shown = moot("restore", archive, tmp_path / "n1")
    assert (shown.exit_code, "restore it only once for the same clients" in shown.output) == (0, True)


def test_with_two_clusters_the_operator_must_choose_one(archive: Path, tmp_path: Path) -> None:
    other = CLUSTER[::-1]
    shutil.copytree(archive / CLUSTER, archive / other)
    asked = moot("restore", archive, tmp_path / "n1")
    assert (asked.exit_code, CLUSTER in asked.output, other in asked.output) == (2, True, True)
    foreign = moot("verify", archive, "--cluster", other)
    assert (foreign.exit_code, f"belongs to cluster {CLUSTER}" in foreign.output) == (1, True)
    assert moot("restore", archive, tmp_path / "n1", "--cluster", CLUSTER).exit_code == 0


@pytest.mark.slow
def test_an_encrypted_archive_is_restored_with_its_key_file_alone(written: Path, tmp_path: Path) -> None:
    key_file, target = tmp_path / "archive.key", tmp_path / "n1"
    key_file.write_text(b64encode(b"1" * 32).decode())
    (tmp_path / "archive").mkdir()
    store = ObjectStore(str(tmp_path / "archive"), CLUSTER, keys=ArchiveKeys.load(str(key_file)))
    for path in (written / CLUSTER).rglob("*"):
        if path.is_file():
            store.create(path.relative_to(written / CLUSTER).as_posix(), path.read_bytes())
    store.check_keys()
    for command in (("list",), ("verify",), ("restore", target)):
        refused = moot(command[0], tmp_path / "archive", *command[1:])
        assert (refused.exit_code, "is encrypted with key" in refused.output, target.exists()) == (2, True, False)
        assert "--key-file" in refused.output
        done = moot(command[0], tmp_path / "archive", *command[1:], "--key-file", key_file)
        assert done.exit_code == 0, done.output


@pytest.mark.slow
def test_with_a_key_file_unencrypted_objects_are_restored_only_if_it_accepts_them(written: Path, tmp_path: Path) -> None:
    key_file, target = tmp_path / "archive.key", tmp_path / "n1"
    key_file.write_text(b64encode(b"1" * 32).decode())
    archive = shutil.copytree(written, tmp_path / "archive")
    for command in (("verify",), ("restore", target, "--skip-unreadable")):
        refused = moot(command[0], archive, *command[1:], "--key-file", key_file)
        assert (refused.exit_code, ACCEPT_UNENCRYPTED in refused.output, target.exists()) == (2, True, False)
    key_file.write_text(f"{key_file.read_text()}\n{ACCEPT_UNENCRYPTED}\n")
    done = moot("restore", archive, target, "--key-file", key_file)
    assert done.exit_code == 0, done.output
    assert f"--archive-key-file {key_file}" in done.output


async def test_alarms_are_released_at_a_rate(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["ReleaseAlarms"] = [{}, InvalidRequest("nothing is held")]
    node.answers["GetStatus"] = [{"node_id": "n1", "shards_closed": count} for count in (2, 2, 1, 0)]
    released = await typed(node, tmp_path, "backup", "release", "--per-second", "20")
    assert (released.code, "20 per second" in released.out, "admits users" in released.out) == (0, True, True)
    assert node.asked("ReleaseAlarms") == [{"per_second": 20}]
    assert (await typed(node, tmp_path, "backup", "release")).code == 4


async def test_a_release_says_if_users_are_still_waiting(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["ReleaseAlarms"] = [{}]
    node.answers["GetStatus"] = [{"node_id": "n1", "shards_closed": 2}]
    released = await typed(node, tmp_path, "backup", "release", "--wait", "0", "--json")
    assert (released.code, released.json["shards_closed"]) == (0, 2)


@pytest.mark.parametrize("status", [{}, {"archive": {}}])
async def test_a_release_warns_of_a_cluster_without_a_backup(node: ScriptedNode, tmp_path: Path, status: dict) -> None:
    node.answers["ReleaseAlarms"] = [{}]
    node.answers["GetStatus"] = [{"node_id": "n1", **status}]
    assert ("no backup" in (await typed(node, tmp_path, "backup", "release")).out) == (not status)
