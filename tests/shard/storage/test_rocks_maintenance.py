"""Tests for the flushes, scrubs, copies and closing of RocksEngine, and for the errors that it reports for them.

The database is real, but the errors are injected.
"""

import errno
import os
from contextlib import closing, suppress

import pytest

from cluster.errors import StorageDamaged, StorageError, StorageFull
from cluster.shard.storage import rocks
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine
from tests.router.serving import eventually

NO_SPACE = os.strerror(errno.ENOSPC)
SECRET = bytes(range(64, 128))


class FaultyHandle:
    """A RocksDB handle. faults: the message of the error that each of these methods raises after it has run."""

    def __init__(self, real, faults):
        self.real = real
        self.faults = faults

    def get_column_family(self, name):
        return FaultyHandle(self.real.get_column_family(name), self.faults)

    def __getattr__(self, name):
        def call(*arguments):
            result = getattr(self.real, name)(*arguments)
            if name in self.faults:
                raise RuntimeError(self.faults[name])
            return result

        return call


@pytest.fixture
def faults(monkeypatch):
    made = {}
    open_database = rocks.Rdict
    monkeypatch.setattr(rocks, "Rdict", lambda *arguments: FaultyHandle(open_database(*arguments), made))
    return made


def open_with_secret(path):
    engine = RocksEngine.open(path)
    batch = Batch()
    batch.put(Family.RECORDS, b"k", SECRET)
    engine.write(batch)
    return closing(engine)


def has_secret(path, pattern):
    for file in path.glob(pattern):
        with suppress(FileNotFoundError):  # RocksDB deletes files in the background
            if SECRET in file.read_bytes():
                return True
    return False


def test_an_error_of_rocksdb_is_reported_by_its_cause_and_names_the_operation(tmp_path, faults, monkeypatch):
    def refuse(_):
        raise RuntimeError(NO_SPACE)

    monkeypatch.setattr(rocks, "copy_live", lambda source, target: False)
    monkeypatch.setattr(rocks, "Checkpoint", refuse)
    with open_with_secret(tmp_path / "data") as engine:
        faults.update(get="Corruption: block checksum mismatch", compact_range=NO_SPACE)
        with pytest.raises(StorageDamaged, match="cannot read records"):
            engine.get(Family.RECORDS, b"k")
        with pytest.raises(StorageFull, match="cannot compact"):
            engine.scrub_now(Family.RECORDS, b"k", b"l")
        with pytest.raises(StorageFull, match="cannot create"):
            engine.checkpoint(tmp_path / "copy")

        faults.update(flush=NO_SPACE)
        with pytest.raises(StorageFull, match="cannot flush"):
            engine.flush()


def test_a_failed_close_is_reported_and_keeps_the_links_to_the_logs(tmp_path, faults):
    faults.update(close="IO error")
    with open_with_secret(tmp_path) as engine, pytest.raises(StorageError, match="cannot close"):
        engine.close()
    assert has_secret(tmp_path, "*.wal")


async def test_a_scrub_releases_the_log_that_other_families_share(tmp_path):
    with open_with_secret(tmp_path) as engine:
        batch = Batch()
        batch.delete(Family.RECORDS, b"k")
        batch.put(Family.LOG, b"entry", b"v")
        engine.write(batch)

        engine.scrub_now(Family.RECORDS, b"k", b"l")
        assert not has_secret(tmp_path, "*.wal")
        await eventually(lambda: not has_secret(tmp_path, "*"))


async def test_a_background_flush_writes_the_memtables_to_table_files(tmp_path):
    with open_with_secret(tmp_path) as engine:
        engine.begin_flush()
        await eventually(lambda: has_secret(tmp_path, "*.sst"))
