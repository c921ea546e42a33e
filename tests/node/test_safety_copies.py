"""Tests for the safety copies in a data directory."""

from __future__ import annotations

import errno
import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from cluster.errors import IdentityFenced, StorageFull
from cluster.foundation.config import NodeConfig
from cluster.node.membership.bootstrap import bootstrap
from cluster.node.safety_copies import KEEP_MS, REUSE_MS, DiskSafetyCopies
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine


def put(engine: RocksEngine, value: bytes) -> None:
    batch = Batch()
    for family in Family:
        batch.put(family, b"key", value)
    engine.write(batch)


def corrupt(path: Path, value: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(file.read().index(value))
        file.write(value.upper())


def values_in(store: Path) -> set[bytes | None]:
    with closing(RocksEngine.open(store)) as engine:
        return {engine.get(family, b"key") for family in Family}


async def test_a_copy_is_private_and_has_the_secrets_and_exactly_the_earlier_writes(tmp_path: Path) -> None:
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets" / "key").write_text("secret")
    with closing(RocksEngine.open(tmp_path / "store")) as engine:
        put(engine, b"before")
        path = Path((await DiskSafetyCopies(tmp_path, engine.checkpoint).save(1, 0)).path)
        put(engine, b"after")
    shutil.rmtree(tmp_path / "store")
    assert values_in(path / "store") == {b"before"}
    assert (path / "secrets" / "key").read_text() == "secret"
    assert (tmp_path / "before-recovery").stat().st_mode & 0o077 == 0


async def test_no_node_starts_on_a_copy_or_on_its_store(tmp_path: Path) -> None:
    copy = Path((await DiskSafetyCopies(tmp_path, Path.mkdir).save(1, 0)).path)
    shutil.copytree(copy / "store", tmp_path / "store")
    for directory in (copy, tmp_path):
        with pytest.raises(IdentityFenced, match="this store is a safety copy"):
            await bootstrap(NodeConfig(node_id="n1", data_dir=str(directory)))


def test_a_checkpoint_starts_no_compaction_that_a_corrupt_table_would_fail(tmp_path: Path) -> None:
    store = tmp_path / "store"
    with closing(RocksEngine.open(store)) as engine:
        for _ in range(3):  # a fourth table starts a compaction
            put(engine, b"flushed")
            engine.flush([Family.HISTORY])
        tables = sorted(store.glob("*.sst"))
        corrupt(tables[0], b"flushed")
        put(engine, b"before")
        engine.checkpoint(tmp_path / "copy")
        put(engine, b"after")
        assert sorted(store.glob("*.sst")) == tables
    assert all(each.samefile(tmp_path / "copy" / each.name) for each in tables)


def test_a_checkpoint_with_a_corrupt_table_keeps_accepting_writes(tmp_path: Path) -> None:
    with closing(RocksEngine.open(tmp_path / "store")) as engine:
        put(engine, b"flushed")
        engine.flush([Family.HISTORY])
        corrupt(min((tmp_path / "store").glob("*.sst")), b"flushed")
        engine.checkpoint(tmp_path / "copy")
    with closing(RocksEngine.open(tmp_path / "copy")) as engine:
        engine.scrub_later(Family.HISTORY, b"a", b"z")
        engine.scrub(0.0)
        for _ in range(40):  # more tables than RocksDB allows in level 0 while it compacts
            put(engine, b"after")
            engine.flush([Family.HISTORY])
        assert engine.get(Family.HISTORY, b"key") == b"after"


def test_a_checkpoint_is_readable_despite_a_corrupt_write_ahead_log(tmp_path: Path) -> None:
    with closing(RocksEngine.open(tmp_path / "store")) as engine:
        put(engine, b"before")
        engine.sync()
        corrupt(max((tmp_path / "store").glob("*.log")), b"before")
        engine.checkpoint(tmp_path / "copy")
    assert values_in(tmp_path / "copy") == {b"before"}


def test_a_checkpoint_is_complete_despite_a_concurrent_flush(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def flush_and_link(source: Path, target: Path) -> None:
        monkeypatch.undo()
        logs = list(source.parent.glob("*.log"))
        engine.flush()
        for each in logs:
            each.unlink(missing_ok=True)  # RocksDB would do this in the background
        os.link(source, target)

    with closing(RocksEngine.open(tmp_path / "store")) as engine:
        engine.flush()
        put(engine, b"before")
        monkeypatch.setattr(os, "link", flush_and_link)
        engine.checkpoint(tmp_path / "copy")
    assert values_in(tmp_path / "copy") == {b"before"}


def test_a_copy_that_fills_the_disk_does_not_flush_the_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "full")

    with closing(RocksEngine.open(tmp_path / "store")) as engine:
        put(engine, b"before")
        tables = set(tmp_path.rglob("*.sst"))
        monkeypatch.setattr(shutil, "copyfileobj", fail)
        with pytest.raises(OSError, match="full"):
            engine.checkpoint(tmp_path / "copy")
        assert set(tmp_path.rglob("*.sst")) == tables


def test_a_store_that_has_run_out_of_space_refuses_a_checkpoint(tmp_path: Path) -> None:
    with closing(RocksEngine.open(tmp_path / "store")) as engine:
        engine._overflow = StorageFull("the disk is full")
        with pytest.raises(StorageFull):
            engine.checkpoint(tmp_path / "copy")


async def test_only_a_recent_retry_reuses_a_copy_and_none_is_replaced(tmp_path: Path) -> None:
    first = await DiskSafetyCopies(tmp_path, Path.mkdir).save(1, 0)
    restarted = DiskSafetyCopies(tmp_path, Path.mkdir)
    assert await restarted.save(1, REUSE_MS - 1) == first
    later = [await restarted.save(2, 0), await restarted.save(1, REUSE_MS)]
    assert restarted.existing() == [first, *later]
    shutil.rmtree(tmp_path / "before-recovery")
    assert [await restarted.save(1, 0)] == restarted.existing()


async def test_a_failed_copy_leaves_nothing(tmp_path: Path) -> None:
    def fail(target: Path) -> None:
        target.mkdir()
        raise OSError(errno.ENOSPC, "full")

    with pytest.raises(StorageFull):
        await DiskSafetyCopies(tmp_path, fail).save(1, 0)
    assert not list((tmp_path / "before-recovery").iterdir())


async def test_only_expired_and_incomplete_copies_are_deleted(tmp_path: Path) -> None:
    copies, directory = DiskSafetyCopies(tmp_path, Path.mkdir), tmp_path / "before-recovery"
    assert copies.delete_expired(0) == KEEP_MS
    await copies.save(1, 0)
    newer = await copies.save(2, 5_000)
    (directory / "incomplete" / "store").mkdir(parents=True)
    (directory / "renamed").mkdir()
    assert copies.delete_expired(KEEP_MS) == 5_000
    assert set(directory.iterdir()) == {Path(newer.path), directory / "renamed"}
