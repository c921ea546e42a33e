"""Tests for WalAudit on synthetic write-ahead logs: which damage it finds, how soon, and how much it reads."""

import errno
import os
from types import SimpleNamespace

import pytest

from cluster.shard.storage.wal.audit import PASS_MS, READ_BYTES_MAX, TIMESTAMP_MS, WalAudit
from cluster.shard.storage.wal.recovery import BLOCK_BYTES, encode_batch


class Log:
    """A log under audit. It stands in for its own path, so that the test decides when its timestamp changes."""

    def __init__(self, directory):
        self.path = directory / "000004.log"
        self.path.touch()
        self.audit = WalAudit()
        self.size = 0
        self.batches = 0
        self.timestamp = 1
        self.opens = 0
        self.error = None
        self.now_ms = 0

    def stat(self):
        return SimpleNamespace(st_size=self.path.stat().st_size, st_ino=1, st_ctime_ns=self.timestamp)

    def open(self, *arguments, **options):
        if self.error is not None:
            raise OSError(self.error, "injected")
        self.opens += 1
        return self.path.open(*arguments, **options)

    def append(self, size):
        self.batches += 1
        with self.path.open("ab") as file:
            self.size += file.write(encode_batch(self.size, self.batches, 1, b"v" * size))
        self.timestamp += 1

    def overwrite(self, at):
        with self.path.open("r+b") as file:
            file.seek(at)
            file.write(b"!")

    def check(self, pause_ms=0):
        """Return whether a check after this pause reports the log."""
        self.now_ms += pause_ms
        return self.audit.find_damaged({self: self.size}, self.now_ms) == [self]

    def watch(self, duration_ms):
        """Check the log every second, and return how often it is reported."""
        return sum(self.check(1_000) for _ in range(int(duration_ms) // 1_000))


@pytest.fixture
def log(tmp_path):
    return Log(tmp_path)


def test_an_intact_log_is_never_reported_and_is_not_read_once_it_is_idle(log):
    for size in (100, 1, BLOCK_BYTES, 100, 3 * BLOCK_BYTES, 100):
        log.append(size)
        assert not log.check(50)
    assert log.watch(2 * PASS_MS) == 0

    log.opens = 0
    assert log.watch(2 * PASS_MS) == 0
    assert log.opens == 0


@pytest.mark.parametrize("distance", [50, 150], ids=["a new record", "the block before it"])
def test_damage_near_the_end_is_reported_by_the_next_check_and_only_once(log, distance):
    log.append(2 * BLOCK_BYTES + 1_000)
    assert not log.check()

    log.append(100)
    log.overwrite(log.size - distance)
    assert log.check()
    assert log.watch(2 * PASS_MS) == 0


def test_a_large_batch_is_read_in_portions(log, monkeypatch):
    reads = []
    pread = os.pread
    monkeypatch.setattr(os, "pread", lambda file, count, at: reads.append(count) or pread(file, count, at))
    for size in (100, 3 * READ_BYTES_MAX, READ_BYTES_MAX, 100):
        log.append(size)
        assert not log.check()
    assert max(reads) <= READ_BYTES_MAX + BLOCK_BYTES


@pytest.mark.parametrize("at", [READ_BYTES_MAX - 1, READ_BYTES_MAX, READ_BYTES_MAX + 6, 3 * READ_BYTES_MAX])
def test_damage_in_any_portion_of_a_large_batch_is_reported_by_the_next_check(log, at):
    log.append(3 * READ_BYTES_MAX)
    log.overwrite(at)
    assert log.check()


def test_a_log_that_ends_inside_a_batch_is_reported(log):
    log.append(3 * READ_BYTES_MAX)
    log.size = 2 * READ_BYTES_MAX
    os.truncate(log.path, log.size)
    assert log.check()


@pytest.mark.parametrize("block", range(5))
def test_damage_in_any_block_of_an_idle_log_is_reported_within_one_pass(log, block):
    log.append(4 * BLOCK_BYTES + 1_000)
    assert log.watch(2 * PASS_MS) == 0

    log.overwrite(block * BLOCK_BYTES + 100)
    log.timestamp += 1
    assert log.watch(PASS_MS) == 1


def test_damage_that_is_too_early_to_change_the_timestamp_is_reported(log):
    log.append(1_000)
    assert not log.check()
    assert not log.check(TIMESTAMP_MS)

    log.overwrite(100)
    assert log.watch(PASS_MS) == 1


def test_a_pass_reaches_the_first_block_although_the_log_grows_faster_than_it_is_read(log):
    log.append(3 * BLOCK_BYTES)
    assert not log.check()
    log.overwrite(100)

    for _ in range(int(PASS_MS) // 50):
        log.append(2 * BLOCK_BYTES)
        if log.check(50):
            return
    pytest.fail("the damage was not reported within one pass")


@pytest.mark.parametrize(("error", "is_damage"), [(errno.ENOENT, True), (errno.EIO, True), (errno.EMFILE, False)])
def test_only_an_error_that_a_recovery_would_get_too_is_damage(log, error, is_damage):
    log.append(100)
    log.error = error
    assert log.check() == is_damage
