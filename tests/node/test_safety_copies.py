"""Tests for the safety copies in a data directory."""

from __future__ import annotations

import errno
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from cluster.errors import StorageFull
from cluster.node.safety_copies import KEEP_MS, REUSE_MS, DiskSafetyCopies
from cluster.storage.engine import Batch, Family
from cluster.storage.rocks import RocksEngine


def put(engine: RocksEngine, value: bytes) -> None:
    batch = Batch()
    for family in Family:
        batch.put(family, b"key", value)
    engine.write(batch)


async def test_a_copy_is_private_and_has_the_secrets_and_exactly_the_earlier_writes(tmp_path: Path) -> None:
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets" / "key").write_text("secret")
    with closing(RocksEngine.open(tmp_path / "store")) as engine:
        put(engine, b"before")
        path = Path((await DiskSafetyCopies(tmp_path, engine.checkpoint).save(1, 0)).path)
        put(engine, b"after")
    shutil.rmtree(tmp_path / "store")
    with closing(RocksEngine.open(path / "store")) as copy:
        assert {copy.get(family, b"key") for family in Family} == {b"before"}
    assert (path / "secrets" / "key").read_text() == "secret"
    assert (tmp_path / "before-recovery").stat().st_mode & 0o077 == 0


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
