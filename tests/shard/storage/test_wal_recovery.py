"""Tests that a corrupt write-ahead log is never opened as a shorter one.

A bad record in the middle is not a torn tail (trap 10). However, a power loss may drop any part of the unsynced data, which is
not corruption.
"""

from __future__ import annotations

import random
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from rocksdict import DBRecoveryMode, Options, Rdict

from cluster.errors import StorageDamaged
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import SYNCED_FILE, RocksEngine
from cluster.shard.storage.wal.recovery import find_cuts, walk_log
from tests.seeds import thinned

pytestmark = pytest.mark.slow

BATCHES, ENTRIES = 30, 10
LAST = b"\xff" * 9
HEADER_BYTES = 7

# A child, because a process cannot abandon an open RocksDB: it ends without closing it, as a crash would.
WRITE_TWO_LOGS_AND_DIE = """
import os, sys
from pathlib import Path
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine
engine = RocksEngine.open(Path(sys.argv[1]))
for number in range(100):
    batch = Batch()
    batch.put(Family.LOG, number.to_bytes(8, "big"), bytes(200))
    batch.put(Family.META, b"k", bytes(20))
    engine.write(batch)
    if number == 49:
        engine.flush([Family.META])
    if number == 70:
        engine.sync()
engine.sync()
os._exit(0)
"""

WRITE_AND_DIE = f"""
import os, random, sys
from pathlib import Path
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine
engine = RocksEngine.open(Path(sys.argv[1]))
source = random.Random(1)
for number in range({BATCHES}):
    batch = Batch()
    for entry in range({ENTRIES}):
        batch.put(Family.LOG, (number * {ENTRIES} + entry).to_bytes(8, "big"), source.randbytes(190))
    engine.write(batch)
    engine.sync()
os._exit(0)
"""


@pytest.fixture(scope="module")
def crashed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory as a crash leaves it: 300 entries, synced, all of them in the write-ahead log only."""
    path = tmp_path_factory.mktemp("crashed") / "data"
    subprocess.run([sys.executable, "-c", WRITE_AND_DIE, str(path)], check=True, timeout=60)
    forget_what_was_durable(path)
    return path


def forget_what_was_durable(path: Path) -> None:
    """These tests cut off what was synced in place of what was not, so nothing may say that it was."""
    (path / SYNCED_FILE).unlink()


def copy_store(source, target):
    """Copy a directory without the links to its logs, whose copies would not share the damage that a test does."""
    return shutil.copytree(source, target, ignore=shutil.ignore_patterns("*.wal"))


def the_log(path: Path) -> Path:
    return max(path.glob("*.log"), key=lambda log: log.stat().st_size)


def batch_ends(data: bytes) -> list[int]:
    """Ends of the batches that hold entries: all records but the first, which marks the format."""
    ends, position = [], 0
    while position < len(data):
        left = 32768 - position % 32768
        if left < HEADER_BYTES:
            position += left
            continue
        kind = data[position + 6]
        position += HEADER_BYTES + int.from_bytes(data[position + 4 : position + 6], "little")
        if kind in (1, 4):
            ends.append(position)
    return ends[1:]


def changed(crashed: Path, tmp_path: Path, data: bytes) -> Path:
    path = tmp_path / "data"
    if path.exists():
        shutil.rmtree(path)
    copy_store(crashed, path)
    the_log(path).write_bytes(data)
    return path


def entries_found(path: Path) -> int:
    engine = RocksEngine.open(path)
    found = sum(1 for _ in engine.scan(Family.LOG, b"", LAST))
    engine.close()
    return found


def flipped(data: bytes, offset: int, bit: int) -> bytes:
    rotten = bytearray(data)
    rotten[offset] ^= 1 << bit
    return bytes(rotten)


def test_an_intact_log_opens_whole(crashed: Path, tmp_path: Path) -> None:
    assert entries_found(changed(crashed, tmp_path, the_log(crashed).read_bytes())) == BATCHES * ENTRIES


def test_a_truncated_end_loses_whole_batches_from_the_end_only(crashed: Path, tmp_path: Path) -> None:
    """Trap 10: a torn end is what a crash leaves, and was never synced."""
    data = the_log(crashed).read_bytes()
    for cut in (1, 5, 50, 2000, 2500, len(data) // 2):
        found = entries_found(changed(crashed, tmp_path, data[:-cut]))
        assert found % ENTRIES == 0
        assert found == ENTRIES * sum(end <= len(data) - cut for end in batch_ends(data))


@pytest.mark.parametrize("record", [0, 8, 28, 29])
@pytest.mark.parametrize("field", thinned([0, 3, 4, 5, 6, 7, 30], 3))
def test_one_flipped_bit_anywhere_in_a_record_is_corruption(crashed: Path, tmp_path: Path, record: int, field: int) -> None:
    """Trap 10: never a shorter log. Bits of every field of a record's header and of its payload, in the first record, the
    middle, and the last one.
    """
    data = the_log(crashed).read_bytes()
    start = [0, *batch_ends(data)][record]
    for bit in (0, 2, 6):
        with pytest.raises(StorageDamaged):
            entries_found(changed(crashed, tmp_path, flipped(data, start + field, bit)))


@pytest.mark.parametrize(("record", "field", "bit", "left"), [(0, 6, 2, 0), (28, 5, 6, 280)])
def test_rocksdb_alone_opens_a_damaged_log_as_a_shorter_one(
    crashed: Path, tmp_path: Path, record: int, field: int, bit: int, left: int
) -> None:
    """Why wal/recovery.py exists: one flipped bit in a header, no error, synced entries gone. When this test fails,
    RocksDB tells by itself, and the walk over its logs can go."""
    data = the_log(crashed).read_bytes()
    start = [0, *batch_ends(data)][record]
    path = changed(crashed, tmp_path, flipped(data, start + field, bit))
    options = {family.value: Options(raw_mode=True) for family in Family}
    database_options = Options(raw_mode=True)
    database_options.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
    database = Rdict(str(path), database_options, options)
    found = database.get_column_family(Family.LOG.value)
    assert sum(1 for _ in found.keys()) == left  # noqa: SIM118
    found.close()
    database.close()


@pytest.mark.extended
def test_random_flips_are_detected_or_lose_nothing(crashed: Path, tmp_path: Path) -> None:
    data, source = the_log(crashed).read_bytes(), random.Random(7)
    told = 0
    for _ in range(40):
        path = changed(crashed, tmp_path, flipped(data, source.randrange(len(data)), source.randrange(8)))
        try:
            assert entries_found(path) == BATCHES * ENTRIES
        except StorageDamaged:
            told += 1
    assert told > 30


def test_a_zeroed_block_in_the_middle_is_corruption(crashed: Path, tmp_path: Path) -> None:
    data = bytearray(the_log(crashed).read_bytes())
    data[8192:12288] = bytes(4096)
    with pytest.raises(StorageDamaged):
        entries_found(changed(crashed, tmp_path, bytes(data)))


def test_a_vanished_log_is_corruption(crashed: Path, tmp_path: Path) -> None:
    path = changed(crashed, tmp_path, the_log(crashed).read_bytes())
    for log in path.glob("*.log"):
        log.unlink()
    with pytest.raises(StorageDamaged):
        entries_found(path)


def test_refusing_a_damaged_log_leaves_it_as_it_was(crashed: Path, tmp_path: Path) -> None:
    path = changed(crashed, tmp_path, flipped(the_log(crashed).read_bytes(), 6, 2))
    before = {file.name: file.read_bytes() for file in path.iterdir()}
    with pytest.raises(StorageDamaged):
        RocksEngine.open(path)
    assert {file.name: file.read_bytes() for file in path.iterdir()} == before


def test_records_that_span_blocks_are_followed(tmp_path: Path) -> None:
    engine = RocksEngine.open(tmp_path)
    for size in (10, 40_000, 100_000, 32_000, 1):
        batch = Batch()
        batch.put(Family.RECORDS, b"%d" % size, bytes(size))
        engine.write(batch)
    assert walk_log(the_log(tmp_path).read_bytes()).broken is None
    assert not find_cuts(tmp_path, -1)
    engine.close()


@pytest.fixture(scope="module")
def crashed_with_two_logs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """50 entries in an older log that is still needed, 50 in a newer one."""
    path = tmp_path_factory.mktemp("crashed") / "data"
    subprocess.run([sys.executable, "-c", WRITE_TWO_LOGS_AND_DIE, str(path)], check=True, timeout=60)
    forget_what_was_durable(path)
    assert sum(log.stat().st_size > 0 for log in path.glob("*.log")) == 2
    return path


@pytest.mark.parametrize(("cut_older", "cut_newer", "found"), [(0, 0, 100), (0, 10, 99), (0, 20_000, 50)])
def test_the_newest_log_may_be_torn(
    crashed_with_two_logs: Path, tmp_path: Path, cut_older: int, cut_newer: int, found: int
) -> None:
    path = tmp_path / "data"
    copy_store(crashed_with_two_logs, path)
    for log, cut in zip(sorted(path.glob("*.log")), (cut_older, cut_newer), strict=True):
        log.write_bytes(log.read_bytes()[: max(0, log.stat().st_size - cut)])
    assert entries_found(path) == found


def test_a_torn_older_log_under_a_newer_one_is_a_hole_and_not_an_end(crashed_with_two_logs: Path, tmp_path: Path) -> None:
    """What survives a crash is a prefix: changes behind a lost one must not come back without it. Here the newer log says that
    the older one was synced."""
    path = tmp_path / "data"
    copy_store(crashed_with_two_logs, path)
    older = min(path.glob("*.log"))
    older.write_bytes(older.read_bytes()[:-10])
    with pytest.raises(StorageDamaged):
        RocksEngine.open(path)


def test_a_torn_log_that_a_later_process_continued_from_is_not_corruption(crashed_with_two_logs: Path, tmp_path: Path) -> None:
    """RocksDB deletes a recovered log some time later; a crash in between leaves it beside its successor."""
    path = tmp_path / "data"
    copy_store(crashed_with_two_logs, path)
    newest = max(path.glob("*.log"))
    torn = newest.read_bytes()[:-10]
    newest.write_bytes(torn)
    engine = RocksEngine.open(path)
    batch = Batch()
    batch.put(Family.LOG, b"after", b"")
    engine.write(batch)
    engine.sync()
    successor = max(path.glob("*.log"))
    assert successor > newest
    beside = tmp_path / "beside"
    beside.mkdir()
    (beside / newest.name).write_bytes(torn)
    (beside / successor.name).write_bytes(successor.read_bytes())
    assert walk_log((beside / successor.name).read_bytes()).next_sequence is not None
    assert not find_cuts(beside, -1)
    engine.close()


# power cuts: of what was never synced, any page may be missing while later ones are there

PAGE = 4096

# The logs are copied after a sync, so that a test knows what was there then. Each entry imitates a mark for a later sync.
WRITE_WITH_KNOWN_SYNCS = """
import os, random, shutil, sys
from pathlib import Path
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine
from cluster.shard.storage.wal.recovery import mark
path, copies = Path(sys.argv[1]), Path(sys.argv[2])
engine = RocksEngine.open(path)
source = random.Random(2)
def write(first, last, size):
    for number in range(first, last):
        batch = Batch()
        batch.put(Family.LOG, number.to_bytes(8, "big"), mark(bytes(8), 1 << 60) + source.randbytes(size))
        engine.write(batch)
write(0, 20, 900)
engine.sync()
write(20, 40, 900)
engine.sync()
copies.mkdir()
for log in path.glob("*.log"):  # RocksDB may be deleting other files
    shutil.copy(log, copies)
write(40, 60, 900)
write(60, 61, 100_000)
if sys.argv[3] != "one log":
    engine.flush([Family.META])
write(61, 80, 900)
os._exit(0)
"""
SYNCED_ENTRIES, ALL_ENTRIES = 40, 80


@pytest.fixture(scope="module", params=["one log", "two logs", "two logs after a million files"])
def power_cut(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """A directory as it was in memory when the power failed, and its copy from the last sync."""
    made = tmp_path_factory.mktemp("power")
    path, copy = made / "data", made / "synced"
    subprocess.run([sys.executable, "-c", WRITE_WITH_KNOWN_SYNCS, str(path), str(copy), request.param], check=True, timeout=60)
    forget_what_was_durable(path)
    assert sum(log.stat().st_size > 0 for log in path.glob("*.log")) == (1 if request.param == "one log" else 2)
    if request.param == "two logs after a million files":  # the name of the newer one has a digit more
        for folder in (path, copy):
            for log, name in zip(sorted(folder.glob("*.log")), ("999990.log", "1000003.log"), strict=False):
                log.rename(folder / name)
    return path, copy


def pages(path: Path, first: int = 0) -> list[int]:
    return list(range(first // PAGE * PAGE, path.stat().st_size, PAGE))


def without(path: Path, lost: list[int], keep: int) -> None:
    """Replace pages of a file by zeros. keep: the part of the first page that an earlier sync has written."""
    data = bytearray(path.read_bytes())
    for page in lost:
        begin, end = max(page, keep), min(page + PAGE, len(data))
        data[begin:end] = bytes(end - begin)
    path.write_bytes(data)


def entries_of(path: Path) -> list[int]:
    engine = RocksEngine.open(path)
    found = [int.from_bytes(key, "big") for key, _ in engine.scan(Family.LOG, b"", LAST)]
    engine.close()
    return found


def test_after_a_power_cut_everything_synced_is_there_and_nothing_after_a_hole(
    power_cut: tuple[Path, Path], tmp_path: Path
) -> None:
    """Any unsynced page may be lost alone or with others. What is left is a prefix, and the store goes on from there."""
    was, copy = power_cut
    synced = {log.name: log.stat().st_size for log in copy.glob("*.log")}
    loose = [(log.name, page) for log in sorted(was.glob("*.log")) for page in pages(log, synced.get(log.name, 0))]
    source = random.Random(3)
    draws = [loose[:1], loose[-1:], loose[1:3], loose, *(source.sample(loose, source.randint(1, 12)) for _ in range(12))]
    lengths = set()
    for lost in draws:
        path = tmp_path / "data"
        shutil.rmtree(path, ignore_errors=True)
        copy_store(was, path)
        for name in {name for name, _ in lost}:
            without(path / name, [page for log, page in lost if log == name], synced.get(name, 0))
        found = entries_of(path)
        assert found == list(range(len(found)))
        assert len(found) >= SYNCED_ENTRIES
        lengths.add(len(found))
        assert entries_of(path) == found, "what was cut off does not come back"
    assert min(lengths) == SYNCED_ENTRIES
    assert len(lengths) > 3


def test_a_hole_in_synced_data_is_corruption_even_after_a_power_cut(power_cut: tuple[Path, Path], tmp_path: Path) -> None:
    """Trap 10: a later batch says that it was synced, so the file SYNCED is not needed."""
    was, copy = power_cut
    (log,) = copy.glob("*.log")
    for page in pages(log):
        path = tmp_path / "data"
        shutil.rmtree(path, ignore_errors=True)
        copy_store(was, path)
        without(path / log.name, [page], 0)
        before = (path / log.name).read_bytes()
        with pytest.raises(StorageDamaged):
            RocksEngine.open(path)
        assert (path / log.name).read_bytes() == before


# Moot 0.1.0 wrote no marks.
WRITE_WITHOUT_MARKS = """
import os, sys
from pathlib import Path
from rocksdict import AccessType, Rdict, WriteBatch
from cluster.shard.storage import format, keys, rocks
from cluster.shard.storage.engine import Family
settings = rocks.RocksSettings()
database = Rdict(sys.argv[1], rocks._database_options(settings), rocks._family_options(settings), AccessType.read_write())
def write(family, key, value):
    batch = WriteBatch(raw_mode=True)
    batch.put(key, value, database.get_column_family_handle(family.value))
    database.write(batch)
write(Family.META, keys.META_FORMAT, keys.seal(Family.META, keys.META_FORMAT, format._encode(1)))
for number in range(20):
    write(Family.LOG, number.to_bytes(8, "big"), os.urandom(900))
database.flush_wal(True)
os._exit(0)
"""


def test_a_log_without_marks_may_lack_only_its_last_write(tmp_path: Path) -> None:
    """The log of an earlier release does not say what was synced. So an intact record behind a gap shows damage."""
    was = tmp_path / "was"
    subprocess.run([sys.executable, "-c", WRITE_WITHOUT_MARKS, str(was)], check=True, timeout=60)
    data = the_log(was).read_bytes()
    assert entries_found(changed(was, tmp_path, data)) == 20
    assert entries_found(changed(was, tmp_path, data[:-100])) == 19
    path = changed(was, tmp_path, data)
    without(the_log(path), [PAGE], 0)
    with pytest.raises(StorageDamaged):
        entries_found(path)
