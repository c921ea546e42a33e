"""Tests that RocksEngine continues in its disk reserve after RocksDB reports a full disk, and returns when there is space.

The database is real, but the errors are injected. `test_rocks.py` has the same faults in system calls.
"""

import errno
import os
import threading

import pytest

from cluster.errors import StorageError, StorageFull, SyncFailed
from cluster.shard.storage import rocks
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.erased_ranges import ErasedRanges
from cluster.shard.storage.reserve import RESERVE_FILE, Reserve
from cluster.shard.storage.rocks import RECLAIM_PAUSE_MS, RECOVERY_PAUSE_MS, RECOVERY_SLACK_BYTES, RocksEngine, RocksSettings

RESERVE_BYTES, PLENTY = 1 << 16, 1 << 30
NO_SPACE = os.strerror(errno.ENOSPC)


class Disk:
    """An engine that has stored the key `a`.

    faults: the message of the error that each of these RocksDB methods raises.
    failing_opens: the number of further attempts to open the database that find no space.
    """

    def __init__(self, path, monkeypatch):
        self.path, self.free, self.faults, self.failing_opens = path, PLENTY, {}, 0
        faults, open_database = self.faults, rocks.Rdict

        class Database:
            def __init__(self, real):
                self.real = real

            def __getattr__(self, name):
                if name in faults:
                    raise RuntimeError(faults[name])
                return getattr(self.real, name)

        def open_faulty(*arguments):
            if self.failing_opens:
                self.failing_opens -= 1
                raise RuntimeError(NO_SPACE)
            return Database(open_database(*arguments))

        monkeypatch.setattr(rocks, "Rdict", open_faulty)
        self.open()
        self.put(b"a")

    def open(self):
        self.engine = RocksEngine.open(self.path, RocksSettings(reserve_bytes=RESERVE_BYTES), free_bytes=lambda: self.free)

    def put(self, key, value=b"v"):
        batch = Batch()
        batch.put(Family.RECORDS, key, value)
        self.engine.write(batch)

    def fill(self):
        """Store the key `b` while the disk is full."""
        self.free, self.faults["write"] = 0, NO_SPACE
        self.put(b"b")
        self.faults.clear()

    def list_keys(self, **options):
        return b"".join(key for key, _ in self.engine.scan(Family.RECORDS, b"", b"z", **options))


def expect(error, *calls):
    for call in calls:
        with pytest.raises(error):
            call()


@pytest.fixture
def disk(tmp_path, monkeypatch):
    made = Disk(tmp_path / "data", monkeypatch)
    yield made
    made.engine.close()


def test_writes_to_the_reserve_are_readable_bounded_and_survive_a_restart(disk, tmp_path):
    disk.fill()
    engine, batch = disk.engine, Batch()
    batch.put(Family.RECORDS, b"c", b"v")
    batch.delete_range(Family.RECORDS, b"a", b"b")
    batch.delete_range(Family.BUNDLES, b"f", b"g")
    batch.delete_range(Family.BUNDLES, b"g", b"g")
    batch.delete(Family.BUNDLES, b"h")
    engine.write(batch)
    engine.sync()
    assert (disk.list_keys(), disk.list_keys(limit=1, reverse=True)) == (b"bc", b"c")
    assert [engine.get(Family.RECORDS, key) for key in (b"a", b"b")] == [None, b"v"]
    assert ErasedRanges(disk.path).ranges == [(b"f", b"g")]

    left = engine.room(0)
    engine.write(Batch())
    expect(StorageFull, lambda: disk.put(b"d", bytes(left)), lambda: engine.checkpoint(tmp_path / "copy"))
    assert 0 < left == engine.reserved_bytes < RESERVE_BYTES

    engine.close()
    disk.open()
    assert disk.list_keys() == b"bc"


def test_the_engine_leaves_the_reserve_after_a_pause_once_its_logs_fit(disk, caplog):
    disk.fill()
    engine, disk.free = disk.engine, PLENTY
    assert engine.room(5) == engine.room(4 + RECOVERY_PAUSE_MS) < RESERVE_BYTES
    disk.free = RECOVERY_SLACK_BYTES
    assert engine.room(5 + RECOVERY_PAUSE_MS) < RESERVE_BYTES

    disk.free, disk.failing_opens = RECOVERY_SLACK_BYTES + 1_000, 1
    assert engine.room(5 + RECOVERY_PAUSE_MS) < RESERVE_BYTES, "another process has taken the space"
    disk.put(b"c")
    assert (disk.list_keys(), engine.room(2 * RECOVERY_PAUSE_MS) < RESERVE_BYTES) == (b"abc", True)

    assert engine.room(3 * RECOVERY_PAUSE_MS) == disk.free + RESERVE_BYTES
    disk.put(b"d")
    assert (disk.list_keys(), engine.reserved_bytes) == (b"abcd", RESERVE_BYTES)
    assert [record.levelname for record in caplog.records] == ["WARNING"] * 3


def test_a_recovery_that_cannot_even_read_is_final(disk):
    disk.fill()
    disk.engine.room(0)
    disk.free, disk.failing_opens = PLENTY, 2
    expect(StorageFull, lambda: disk.engine.room(RECOVERY_PAUSE_MS), lambda: disk.put(b"c"), disk.list_keys)


def test_without_a_reserve_a_full_disk_refuses_writes_and_opening_may_release_the_reserve(disk):
    (disk.path / RESERVE_FILE).unlink()
    disk.faults.update(write=NO_SPACE, flush_wal="Writer has previous error")
    expect(StorageFull, disk.engine.sync, disk.fill)
    disk.faults.clear()
    expect(StorageFull, lambda: disk.put(b"c"))
    assert disk.list_keys() == b"a"

    disk.engine.close()
    disk.failing_opens = 1
    expect(StorageFull, disk.open)
    (disk.path / RESERVE_FILE).write_bytes(b"x" * RESERVE_BYTES)
    disk.failing_opens = 1
    disk.open()
    assert (disk.list_keys(), disk.engine.reserved_bytes) == (b"a", 0)


@pytest.mark.parametrize("fault", ["flush_wal", "write", "reserve"])
def test_an_error_that_leaves_durability_unknown_is_final(disk, fault, tmp_path, monkeypatch):
    engine, error = disk.engine, StorageError if fault == "write" else SyncFailed
    if fault == "reserve":
        disk.fill()
    disk.faults[fault] = "IO error"
    with monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", lambda file: os.close(-1), raising=False)
        expect(error, (lambda: disk.put(b"c")) if fault == "write" else engine.sync)

    disk.faults.clear()
    expect(error, engine.sync, engine.flush, disk.list_keys, lambda: disk.put(b"d"), lambda: engine.get(Family.RECORDS, b"a"))
    expect(StorageFull if fault == "reserve" else error, lambda: engine.checkpoint(tmp_path / "copy"))
    assert engine.memory_bytes() == 0


def test_a_reserve_that_cannot_grow_keeps_its_size(tmp_path, monkeypatch):
    def allocate_half(file, start, length):
        os.ftruncate(file, start + length // 2)
        raise OSError(errno.ENOSPC, NO_SPACE)

    reserve = Reserve(tmp_path, RESERVE_BYTES, lambda: RESERVE_BYTES)
    reserve.look()
    monkeypatch.setattr(os, "posix_fallocate", allocate_half, raising=False)
    reserve.look()
    assert reserve.path.stat().st_size == reserve.held == RESERVE_BYTES // 2


def test_a_failed_compaction_reopens_the_database_with_backoff(disk, monkeypatch):
    opens, open_database = [], rocks.Rdict

    def open_with_errors(*arguments):
        opens.append(now_ms)
        database = open_database(*arguments)
        database.property_int_value = lambda name: int(name == "rocksdb.background-errors")
        return database

    now_ms = 0
    monkeypatch.setattr(rocks, "Rdict", open_with_errors)
    monkeypatch.setattr(threading.Thread, "start", lambda thread: None)
    disk.engine.close()
    disk.open()
    for now_ms in (1, 2 * RECLAIM_PAUSE_MS, 2 * RECLAIM_PAUSE_MS + 1, 6 * RECLAIM_PAUSE_MS):
        disk.engine.reclaim(now_ms)
    assert (opens, disk.list_keys()) == ([0, 1, 2 * RECLAIM_PAUSE_MS + 1], b"a")

    disk.failing_opens = 2
    expect(StorageFull, lambda: disk.engine.reclaim(6 * RECLAIM_PAUSE_MS + 1), disk.list_keys)


def test_a_scan_of_keys_agrees_with_a_scan_in_every_state_of_the_engine(disk):
    def scan_keys(**options):
        return b"".join(disk.engine.scan_keys(Family.RECORDS, b"", b"z", **options))

    disk.put(b"c")
    assert (scan_keys(limit=9), scan_keys(limit=1), scan_keys(limit=9, reverse=True)) == (b"ac", b"a", b"ca")
    disk.engine.close()
    expect(StorageError, lambda: scan_keys(limit=9))

    disk.open()
    disk.fill()
    assert (scan_keys(limit=9), scan_keys(limit=2), scan_keys(limit=9, reverse=True)) == (b"abc", b"ab", b"cba")


def test_a_log_cleaner_costs_no_write_before_or_after_the_switch_to_the_reserve(disk):
    for log in disk.path.glob("*.log"):
        log.unlink()
    disk.fill()
    assert [log.with_suffix(".wal").samefile(log) for log in disk.path.glob("*.log")] == [True, True]
    assert disk.list_keys() == b"ab"
