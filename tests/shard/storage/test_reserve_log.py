"""Tests that the log that the engine writes to its disk reserve has RocksDB's format."""

from __future__ import annotations

from pathlib import Path

import pytest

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


def test_the_families_are_read_from_the_next_manifest_if_a_compaction_replaces_it(tmp_path, monkeypatch):
    RocksEngine.open(tmp_path).close()
    current = tmp_path / "CURRENT"
    name = current.read_text()
    current.write_text("MANIFEST-000000\n")
    with pytest.raises(FileNotFoundError):
        family_numbers(tmp_path)

    def read_after_a_compaction(path):
        current.write_text(name)
        return read_bytes(path)

    read_bytes = Path.read_bytes
    monkeypatch.setattr(Path, "read_bytes", read_after_a_compaction)
    assert set(family_numbers(tmp_path)) == set(Family)


def test_the_reserve_log_stays_the_latest_after_a_failed_recovery(tmp_path):
    (tmp_path / "000004.log").touch()
    reserve = tmp_path / "RESERVE"
    reserve.write_bytes(bytes(100))
    log = ReserveLog.begin(reserve, {}, 0)
    (tmp_path / "005000.log").touch()

    log.move_ahead()
    log.close()
    assert [each.stat().st_size for each in sorted(tmp_path.glob("*.log"), key=by_age)] == [0, 0, 100]
