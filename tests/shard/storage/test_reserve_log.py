"""Tests that the log that the engine writes to its disk reserve has RocksDB's format."""

from __future__ import annotations

from pathlib import Path

from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.reserve_log import ReserveLog, family_numbers
from cluster.shard.storage.rocks import RocksEngine
from cluster.shard.storage.wal.recovery import BLOCK_BYTES, by_age, mark

VALUE = 1_000
"""The size of a value that is as long in its batch as one of 10,000 bytes, beside its content."""


def test_the_reserve_log_has_the_same_bytes_as_a_rocksdb_log(tmp_path: Path) -> None:
    """Batches end at, and a few bytes before, the end of a block, where a header does not fit or fits alone."""
    data = tmp_path / "data"
    RocksEngine.open(data).close()
    engine = RocksEngine.open(data)
    written = max(data.glob("*.log"), key=by_age)
    reserve = data / "RESERVE"
    reserve.write_bytes(bytes(2 << 20))
    own = ReserveLog.begin(reserve, family_numbers(data), engine._database.latest_sequence_number())

    def write(size: int) -> None:
        batch = Batch()
        batch.put(Family.RECORDS, b"key", bytes(size))
        batch.delete(Family.META, b"k" * 300)
        batch.delete_range(Family.LOG, b"a", b"b")
        batch.delete_range(Family.LOG, b"b", b"a")
        engine.write(batch)
        own.write(batch, mark(engine._process, engine._durable))

    def left() -> int:
        return -written.stat().st_size % BLOCK_BYTES

    write(VALUE)
    before = left()
    write(VALUE)
    beside = before - left() - VALUE
    write(100_000)
    for wanted in range(10):
        while left() > 10_000 or left() < 2 * VALUE:
            write(VALUE)
        write(left() - beside - wanted)
        assert left() == wanted
    write(1)
    (found,) = data.glob("001*.log")
    assert found.read_bytes().rstrip(b"\0") == written.read_bytes().rstrip(b"\0")
    own.close()
    engine.close()


def test_each_family_has_its_number_whatever_the_manifest_holds(tmp_path: Path) -> None:
    engine = RocksEngine.open(tmp_path)
    for number in range(20):
        batch = Batch()
        for family in Family:
            batch.put(family, b"%d" % number, b"v")
        engine.write(batch)
        engine.flush()
    found = family_numbers(tmp_path)
    assert sorted(found.values()) == [bytes([number]) for number in range(1, len(Family) + 1)]
    engine.close()
    assert family_numbers(tmp_path) == found
