"""Whatever another program does to a live write-ahead log, a crash after the detection time loses no synced write."""

import errno
import itertools
import os
import random
import time

import pytest

from cluster.errors import StorageFull, SyncFailed
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine
from cluster.shard.storage.wal.audit import PASS_MS
from cluster.shard.storage.wal.recovery import BLOCK_BYTES, SECTOR_BYTES
from tests.seeds import thinned
from tests.shard.storage.logged_store import Store

DETECTION_MS = 10_000
"""The time that the manual states."""
SIZES = (1, 100, 5_000, BLOCK_BYTES, 3 * BLOCK_BYTES)


def truncate(log, at, source):
    os.truncate(log, at)


def overwrite(log, at, source):
    with log.open("r+b") as file:
        before = os.pread(file.fileno(), source.choice([1, 512]), at)
        os.pwrite(file.fileno(), bytes(byte ^ 0xFF for byte in before), at)


def overwrite_and_keep_the_time(log, at, source):
    before = log.stat()
    overwrite(log, at, source)
    os.utime(log, ns=(before.st_atime_ns, before.st_mtime_ns))


def rewrite(log, at, source):
    log.write_bytes(b"rotated\n")


def append(log, at, source):
    with log.open("ab") as file:
        file.write(source.randbytes(source.choice(SIZES)))


def replace(log, at, source):
    edited = log.with_name("edited")
    edited.write_bytes(log.read_bytes())
    source.choice([truncate, overwrite, append])(edited, at, source)
    edited.replace(log)


DAMAGES = (truncate, overwrite, overwrite_and_keep_the_time, rewrite, append, replace)
PLACES = {
    "start": lambda size, source: 0,
    "middle": lambda size, source: source.randrange(size),
    "end": lambda size, _: size - 1,
}
CASES = list(itertools.product(DAMAGES, PLACES, ("current", "older"), ("idle", "busy")))


def wait(store, source, *, busy):
    """Check the disk for the detection time, as a node does."""
    until_ms = store.now_ms + DETECTION_MS
    while store.now_ms < until_ms:
        if busy:
            store.write(source.choice(SIZES))
        store.idle(min(source.choice([50, 1_000]), until_ms - store.now_ms))


def fill(store, source):
    """Write to a log, and return it. It may have been audited completely, in part, or not at all."""
    for _ in range(source.randint(1, 6)):
        store.write(source.choice(SIZES))
        if source.random() < 0.3:
            store.idle()
    if source.random() < 0.5:
        wait(store, source, busy=False)
    return max(store.path.glob("*.log"))


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(5 * len(CASES)), 5))
def test_synced_writes_survive_any_damage(tmp_path, seed):
    source = random.Random(seed)
    damage, place, age, load = CASES[seed % len(CASES)]
    store = Store(tmp_path)
    log = fill(store, source)
    if age == "older":
        store.switch_log()
        assert fill(store, source) != log
    assert not store.engine.log_deleted_ms, "nothing has happened yet"

    written = log.read_bytes()
    damage(log, PLACES[place](len(written), source), source)
    is_certain = damage is not append or (age, load) != ("current", "busy")  # RocksDB may overwrite all that was appended
    wait(store, source, busy=load == "busy")
    assert store.engine.log_deleted_ms or not is_certain
    store.run("crash start stop")


@pytest.mark.parametrize("steps", ["idle", "write idle"])
@pytest.mark.parametrize("damage", [truncate, rewrite])
def test_a_truncation_is_repaired_by_the_next_check(tmp_path, damage, steps, caplog):
    store = Store(tmp_path)
    store.write(100 * BLOCK_BYTES)
    store.idle()
    damage(max(store.path.glob("*.log")), 199 * BLOCK_BYTES, None)
    store.run(f"{steps} crash start stop")
    assert "exclude the data directory from log cleanup" in caplog.text


@pytest.mark.parametrize("steps", ["stop start", "flush", "idle switch_log"])
def test_an_empty_log_is_checked_too(tmp_path, steps):
    store = Store(tmp_path)
    store.run(f"write {steps}")
    max(store.path.glob("*.log")).write_bytes(b"a line of text in the wrong log\n")
    store.run("idle crash start stop")


def test_without_hard_links_an_older_log_that_is_deleted_is_flushed(tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(errno.EPERM, "no hard links")

    monkeypatch.setattr(os, "link", refuse)
    store = Store(tmp_path)
    store.run("write switch_log write")
    min(store.path.glob("*.log")).unlink()
    store.run("idle crash start stop")


def test_a_damaged_log_does_not_wait_for_rocksdb_to_delete_it(tmp_path, monkeypatch):
    flush = RocksEngine.flush

    def flush_and_keep_the_log(engine):
        flush(engine)
        log.write_bytes(b"a line of text in the wrong log\n")

    store = Store(tmp_path)
    store.write()
    log = max(store.path.glob("*.log"))
    monkeypatch.setattr(RocksEngine, "flush", flush_and_keep_the_log)
    os.truncate(log, 1)
    store.run("idle crash start stop")


def test_an_engine_that_cannot_replace_a_damaged_log_acknowledges_nothing_more(tmp_path, monkeypatch):
    def refuse(_):
        raise StorageFull("no space")

    store = Store(tmp_path)
    store.write()
    monkeypatch.setattr(RocksEngine, "flush", refuse)
    os.truncate(max(store.path.glob("*.log")), 0)
    for step in (store.idle, store.write):
        with pytest.raises(SyncFailed, match="deleted or damaged"):
            step()
    store.stop()


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(9), 3))
def test_an_intact_log_is_never_reported(tmp_path, seed, caplog):
    source = random.Random(seed)
    store = Store(tmp_path)
    steps = ["idle", "switch_log", "flush", "stop start", "crash start"]
    for step in source.choices(steps, weights=[6, 3, 2, 1, 1], k=30):
        store.run(step)
        if source.random() < 0.3:
            store.engine.begin_flush()
        for _ in range(source.randrange(3)):
            store.write(source.choice(SIZES))
        for link in store.path.glob("*.wal"):
            link.touch()
        store.idle(1_000)
    store.stop()
    assert not caplog.messages


def test_a_check_reads_a_share_of_the_log_and_an_idle_log_is_not_read(tmp_path, monkeypatch):
    store = Store(tmp_path)
    store.write(100 * BLOCK_BYTES)
    store.idle()
    size = max(store.path.glob("*.log")).stat().st_size
    reads = []
    pread = os.pread
    monkeypatch.setattr(os, "pread", lambda file, count, at: reads.append(count) or pread(file, count, at))

    store.write()
    assert not reads
    store.idle(PASS_MS / 100)
    assert 0 < sum(reads) <= size / 100 + 2 * BLOCK_BYTES

    wait(store, random.Random(0), busy=False)
    reads.clear()
    wait(store, random.Random(0), busy=False)
    assert not reads
    store.stop()


def test_a_replacement_is_timed_and_linked_and_an_empty_batch_causes_none(tmp_path, monkeypatch):
    monkeypatch.setattr(time, "time_ns", lambda: 1_234_000_000)
    store = Store(tmp_path)
    store.engine.write(Batch())
    assert store.engine.log_deleted_ms == 0

    os.truncate(max(store.path.glob("*.log")), 1)
    store.idle()
    (log,) = store.path.glob("*.log")
    assert log.with_suffix(".wal").samefile(log)
    assert store.engine.log_deleted_ms == 1_234
    store.stop()


def test_a_hole_in_the_unsynced_end_of_a_log_is_cut_off_at_the_start(tmp_path):
    store = Store(tmp_path)
    store.write()
    batch = Batch()
    batch.put(Family.RECORDS, b"key unsynced", b"v" * 4 * SECTOR_BYTES)
    store.engine.write(batch)
    store.crash()
    with max(store.path.glob("*.log"), key=lambda log: log.stat().st_size).open("r+b") as file:
        os.pwrite(file.fileno(), bytes(SECTOR_BYTES), 2 * SECTOR_BYTES)
    store.run("start stop")
