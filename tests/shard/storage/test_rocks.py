"""Tests for RocksEngine under real disk faults: a full disk, stalls, failed syncs, corruption, and a killed process."""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from cluster.errors import Overloaded, StorageDamaged, StorageError, StorageFull
from cluster.ids import DocumentId, LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.node.watchdogs.disk_space import DiskSpace
from cluster.raft.effects import Persist
from cluster.raft.messages import HardState, Run
from cluster.shard.storage.bundles import BundleStore, bundle_hash
from cluster.shard.storage.checkpoints import NOT_WAITING, CheckpointStore, PendingWork
from cluster.shard.storage.engine import Batch, Engine, Family
from cluster.shard.storage.erased_ranges import ERASED_FILE, ErasedRanges
from cluster.shard.storage.files import PART_BYTES, RECEIPT_BYTES, FileStore, StoredFile, part_count
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.log import ShardLog
from cluster.shard.storage.reserve import RESERVE_FILE, Reserve
from cluster.shard.storage.rocks import SCRUB_PAUSE_MS, SHRINK_PAUSE_MS, RocksEngine, RocksSettings, _convert_error
from tests.preloading import preload_library
from tests.router.serving import eventually
from tests.seeds import thinned

LAST = b"\xff" * 16
SHARD = ShardId(5)
LOBBY = DocumentId("chat", "lobby")
CODE = b"class Chat: ..." * 40


def put(engine: RocksEngine, key: bytes, value: bytes = b"v") -> None:
    batch = Batch()
    batch.put(Family.RECORDS, key, value)
    engine.write(batch)


class TestReserve:
    """Free space comes from the test; the engine and its files are real."""

    SIZE = 1 << 20
    free = 0

    def engine(self, path: Path) -> RocksEngine:
        return RocksEngine.open(path, RocksSettings(reserve_bytes=self.SIZE), free_bytes=lambda: self.free)

    def test_the_reserve_takes_half_of_the_free_space_and_stays_on_a_full_disk(self, tmp_path: Path) -> None:
        self.free = self.SIZE
        engine, reserve = self.engine(tmp_path), tmp_path / RESERVE_FILE
        assert reserve.stat().st_blocks * 512 == engine.reserved_bytes == self.SIZE // 2
        self.free = 3 * self.SIZE // 2
        assert engine.room(0.0) == 2 * self.SIZE
        assert engine.reserved_bytes == self.SIZE
        self.free = 0
        assert [engine.room(0.0), engine.room(0.0)] == 2 * [self.SIZE], "whoever fills the disk would get it"
        engine.close()
        engine = self.engine(tmp_path)
        assert engine.reserved_bytes == self.SIZE
        engine.close()

    def test_a_released_reserve_is_reallocated_once_enough_space_is_free(self, tmp_path: Path) -> None:
        reserve = Reserve(tmp_path, self.SIZE, lambda: self.free)
        self.free = 2 * self.SIZE
        reserve.look()
        reserve.give_up()
        assert (reserve.held, list(tmp_path.iterdir())) == (0, [])
        self.free = self.SIZE // 8
        assert (reserve.look(), reserve.held) == (self.free, 0)
        self.free = self.SIZE
        assert (reserve.look(), reserve.held) == (self.free, self.SIZE // 2)

    def test_an_oversized_reserve_file_is_truncated(self, tmp_path: Path) -> None:
        tmp_path.joinpath(RESERVE_FILE).write_bytes(bytes(3 * self.SIZE))
        self.free = 2 * self.SIZE
        engine = self.engine(tmp_path)
        assert (tmp_path / RESERVE_FILE).stat().st_size == engine.reserved_bytes == self.SIZE
        engine.close()

    def test_a_deleted_reserve_file_is_not_counted_and_is_recreated(self, tmp_path: Path) -> None:
        self.free = 2 * self.SIZE
        engine, reserve = self.engine(tmp_path), tmp_path / RESERVE_FILE
        reserve.unlink()
        self.free = self.SIZE // 8
        assert (engine.room(0.0), engine.reserved_bytes) == (self.free, 0)
        self.free = 2 * self.SIZE
        engine.room(0.0)
        assert (reserve.exists(), engine.reserved_bytes) == (True, self.SIZE)
        engine.close()

    def test_a_compressed_reserve_file_counts_with_its_allocated_size(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(os, "posix_fallocate", lambda file, _, size: os.ftruncate(file, size))
        self.free = 2 * self.SIZE
        engine = self.engine(tmp_path)
        assert (engine.room(0.0), engine.reserved_bytes) == (self.free, 0)
        engine.close()

    def test_a_system_without_fallocate_has_a_reserve_too(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.delattr(os, "posix_fallocate")
        self.free = 2 * self.SIZE
        engine = self.engine(tmp_path)
        assert engine.reserved_bytes == self.SIZE
        engine.close()


class TestReclaim:
    """A disk that is full of deleted data gets its room back, though nothing is written any more."""

    def engine(self, path: Path) -> RocksEngine:
        engine = RocksEngine.open(path)
        for start in range(0, 400, 100):
            for at in range(start, start + 100):
                put(engine, b"%03d" % at, os.urandom(10_000))
            engine.flush()
        return engine

    def size(self, path: Path) -> int:
        return sum(file.stat().st_size for file in path.glob("*.sst"))

    def reclaim(self, engine: RocksEngine) -> None:
        engine.reclaim(0.0)
        assert engine._reclaimer is not None
        engine._reclaimer.join()

    def test_deleted_data_is_reclaimed_from_disk(self, tmp_path: Path) -> None:
        engine = self.engine(tmp_path)
        batch = Batch()
        batch.delete_range(Family.RECORDS, b"010", b"390")
        engine.write(batch)
        engine.sync()
        before = self.size(tmp_path)
        self.reclaim(engine)
        assert self.size(tmp_path) < before / 10
        assert len(list(engine.scan(Family.RECORDS, b"0", b"9"))) == 20
        engine.close()

    def test_nothing_is_written_if_nothing_was_deleted(self, tmp_path: Path) -> None:
        engine = self.engine(tmp_path)
        before = {file.name for file in tmp_path.glob("*.sst")}
        self.reclaim(engine)
        assert {file.name for file in tmp_path.glob("*.sst")} == before
        engine.close()

    def test_an_engine_can_close_while_it_reclaims_space(self, tmp_path: Path) -> None:
        engine = self.engine(tmp_path)
        batch = Batch()
        batch.delete_range(Family.RECORDS, b"010", b"390")
        engine.write(batch)
        engine.reclaim(0.0)
        engine.close()
        engine = RocksEngine.open(tmp_path)
        assert len(list(engine.scan(Family.RECORDS, b"0", b"9"))) == 20
        engine.close()


class TestScrub:
    """The bytes of an erased file leave the disk, though nothing is written any more."""

    def stored(self, engine: RocksEngine, data: bytes) -> str:
        store, batch, receipt, hash = FileStore(engine), Batch(), os.urandom(RECEIPT_BYTES), hashlib.sha256(data).hexdigest()
        for number in range(part_count(len(data))):
            store.put_part(batch, receipt, number, data[number * PART_BYTES :][:PART_BYTES])
        store.complete(batch, hash, StoredFile(receipt, len(data)))
        batch.put(Family.RECORDS, b"album", hash.encode())
        engine.write(batch)
        engine.sync()
        return hash

    def erase(self, engine: RocksEngine, hash: str) -> None:
        batch = Batch()
        FileStore(engine).erase(batch, hash)
        engine.write(batch)

    def look(self, engine: RocksEngine, now_ms: float) -> None:
        DiskSpace(NodeId("n1"), engine.room, 0, scrub=engine.scrub).look(now_ms)
        if engine._reclaimer is not None:
            engine._reclaimer.join()

    def is_on_disk(self, path: Path, data: bytes) -> bool:
        for file in path.iterdir():
            with contextlib.suppress(FileNotFoundError):  # RocksDB deletes files in the background
                content = file.read_bytes()
                if any(data[at : at + 32] in content for at in range(100, len(data), PART_BYTES)):
                    return True
        return False

    @pytest.mark.parametrize("where", ["in the log", "in a table", "over a restart"])
    async def test_an_erased_file_is_deleted_and_others_stay(self, tmp_path: Path, where: str) -> None:
        engine = RocksEngine.open(tmp_path)
        photo, film = os.urandom(2 * PART_BYTES), os.urandom(3 * PART_BYTES)
        kept, gone = self.stored(engine, photo), self.stored(engine, film)
        if where != "in the log":
            engine.flush([Family.BUNDLES])
        self.erase(engine, gone)
        if where == "over a restart":
            engine.close()
            with (tmp_path / ERASED_FILE).open("ab") as notes:
                notes.write(b"\n00f\xff")  # the next one was cut off
            engine = RocksEngine.open(tmp_path)
        assert self.is_on_disk(tmp_path, film)
        self.look(engine, 0.0)
        await eventually(lambda: not self.is_on_disk(tmp_path, film))
        file = FileStore(engine).find(kept)
        assert file is not None
        assert FileStore(engine).part(file, 1) == photo[PART_BYTES:]
        self.look(engine, 1.0)
        engine.close()
        assert ErasedRanges(tmp_path).ranges == []

    def test_deleted_keys_leave_the_tables(self, tmp_path: Path) -> None:
        engine, key, batch = RocksEngine.open(tmp_path), b"k" + os.urandom(32), Batch()
        batch.put(Family.RECORDS, key, b"value")
        batch.delete(Family.RECORDS, key)
        engine.write(batch)
        engine.scrub_later(Family.RECORDS, b"k", b"l")
        self.look(engine, 0.0)
        engine.close()
        assert not [file for kind in ("*.sst", "*.log") for file in tmp_path.glob(kind) if key in file.read_bytes()]

    @pytest.mark.parametrize(
        ("family", "is_small", "shrinks"),
        [(Family.RECORDS, True, True), (Family.RECORDS, False, False), (Family.LOG, False, True)],
    )
    def test_an_idle_node_shrinks(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, family: Family, is_small: bool, shrinks: bool
    ) -> None:
        if not is_small:
            monkeypatch.setattr("cluster.shard.storage.rocks.SMALL_FAMILY_BYTES", 1_000)
        engine, value, puts, deletion = RocksEngine.open(tmp_path), os.urandom(100_000), Batch(), Batch()
        puts.put(family, b"ended", value)
        puts.put(family, b"kept", b"value")
        deletion.delete(family, b"ended")
        self.look(engine, 0.0)
        for hours, batch in enumerate((puts, deletion), 1):
            engine.write(batch)
            engine.scrub_later(Family.HISTORY, b"a", b"b")  # a pending scrub must not postpone it
            self.look(engine, hours * SHRINK_PAUSE_MS)
        assert engine.get(family, b"kept") == b"value"
        engine.close()
        size = sum(file.stat().st_size for kind in ("*.sst", "*.log") for file in tmp_path.glob(kind))
        assert (size < len(value)) == shrinks

    def test_log_entries_are_compressed(self, tmp_path: Path) -> None:
        engine, entry, batch = RocksEngine.open(tmp_path), os.urandom(1_000) * 500, Batch()
        batch.put(Family.LOG, b"entry", entry)
        engine.write(batch)
        engine.flush()
        engine.close()
        assert 0 < sum(file.stat().st_size for file in tmp_path.glob("*.sst")) < len(entry) // 10

    async def test_files_erased_meanwhile_wait_for_the_next_reclaim(self, tmp_path: Path) -> None:
        engine = RocksEngine.open(tmp_path)
        photo, film = os.urandom(2 * PART_BYTES), os.urandom(3 * PART_BYTES)
        for data in (photo, film):
            self.erase(engine, self.stored(engine, data))
            self.look(engine, 0.0)
        assert self.is_on_disk(tmp_path, film)
        self.look(engine, SCRUB_PAUSE_MS)
        await eventually(lambda: not self.is_on_disk(tmp_path, film))
        engine.close()


# Stands before the C library in a child process: while a file named by SWITCH exists, syncs fail with EIO ("sync") or
# appends to logs and tables with ENOSPC ("space"). What a file has already can be written.
SHIM = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
static int asked(const char *fault) {
    char path[4096];
    snprintf(path, sizeof path, "%s.%s", getenv("SWITCH"), fault);
    return access(path, F_OK) == 0;
}
static int grows(int descriptor) {
    char link[64], name[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    ssize_t size = readlink(link, name, sizeof name - 1);
    if (size < 4) return 0;
    name[size] = 0;
    return strcmp(name + size - 4, ".log") == 0 || strcmp(name + size - 4, ".sst") == 0;
}
#define NO_ROOM(name) int name(const char *path, struct name *found) { \
    int failed = ((int (*)(const char *, struct name *))dlsym(RTLD_NEXT, #name))(path, found); \
    if (asked("room")) found->f_bfree = found->f_bavail = 0; \
    return failed; \
}
NO_ROOM(statvfs)
NO_ROOM(statvfs64)
int fdatasync(int descriptor) {
    if (asked("sync")) { errno = EIO; return -1; }
    return ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(descriptor);
}
int fsync(int descriptor) {
    if (asked("sync")) { errno = EIO; return -1; }
    return ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(descriptor);
}
ssize_t write(int descriptor, const void *bytes, size_t size) {
    if (asked("space") && grows(descriptor)) { errno = ENOSPC; return -1; }
    return ((ssize_t (*)(int, const void *, size_t))dlsym(RTLD_NEXT, "write"))(descriptor, bytes, size);
}
ssize_t pwrite64(int descriptor, const void *bytes, size_t size, off64_t at) {
    struct stat found;
    if (asked("space") && grows(descriptor) && (fstat(descriptor, &found) || at + (off64_t)size > found.st_size)) {
        errno = ENOSPC;
        return -1;
    }
    return ((ssize_t (*)(int, const void *, size_t, off64_t))dlsym(RTLD_NEXT, "pwrite64"))(descriptor, bytes, size, at);
}
"""

PRELUDE = """
import os, sys
from pathlib import Path
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.reserve import RESERVE_FILE
from cluster.shard.storage.rocks import RECOVERY_PAUSE_MS, RocksEngine, RocksSettings
path, switch = Path(sys.argv[1]), sys.argv[2]
engine = RocksEngine.open(path)
def put(key):
    batch = Batch()
    batch.put(Family.RECORDS, key, b"v")
    engine.write(batch)
def told(use):
    try:
        use()
    except Exception as error:
        return type(error).__name__
    return "nothing"
def crash():
    sys.stdout.flush()
    os._exit(0)
put(b"a")
engine.sync()
"""


@pytest.fixture(scope="module")
def shim(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return preload_library(tmp_path_factory.mktemp("shim"), SHIM)


def run_with_faults(shim: Path, tmp_path: Path, script: str) -> list[str]:
    switch = tmp_path / "switch"
    done = subprocess.run(
        [sys.executable, "-c", PRELUDE + script, str(tmp_path / "data"), str(switch)],
        env={**os.environ, "LD_PRELOAD": str(shim), "SWITCH": str(switch)},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    return done.stdout.split()


@pytest.mark.slow
def test_a_failed_sync_is_final_even_when_the_disk_recovers(shim: Path, tmp_path: Path) -> None:
    """Trap 9: after EIO the kernel marks the pages clean and the next fsync succeeds, so it must not be asked again."""
    said = run_with_faults(
        shim,
        tmp_path,
        """
put(b"b")
Path(switch + ".sync").touch()
print(told(engine.sync))
Path(switch + ".sync").unlink()
print(told(engine.sync), told(lambda: put(b"c")), told(lambda: engine.get(Family.RECORDS, b"a")))
crash()
""",
    )
    assert said == ["SyncFailed"] * 4
    engine = RocksEngine.open(tmp_path / "data")
    assert engine.get(Family.RECORDS, b"a") == b"v"
    assert engine.get(Family.RECORDS, b"c") is None
    engine.close()


def test_a_stalled_engine_refuses_as_overloaded_without_effect_and_recovers(tmp_path: Path) -> None:
    """Writes come faster than memory is flushed. Without no_slowdown RocksDB would hold the writer and the interpreter lock."""
    engine = RocksEngine.open(tmp_path)
    engine._families[Family.RECORDS].set_options({"write_buffer_size": "65536", "max_write_buffer_number": "1"})
    accepted = 0

    def put_without_end() -> None:
        nonlocal accepted
        for accepted in range(50_000):
            put(engine, accepted.to_bytes(4, "big"), bytes(1000))

    with pytest.raises(Overloaded) as told:
        put_without_end()
    assert told.value.retry_after_ms > 0
    assert sum(1 for _ in engine.scan(Family.RECORDS, b"", LAST)) == accepted
    engine._families[Family.RECORDS].set_options({"write_buffer_size": "16777216", "max_write_buffer_number": "3"})
    engine.flush([Family.RECORDS])
    put(engine, b"again")
    assert engine.get(Family.RECORDS, b"again") == b"v"
    engine.close()


@pytest.mark.slow
def test_a_really_full_disk_rejects_writes_permanently_and_reads_continue(shim: Path, tmp_path: Path) -> None:
    said = run_with_faults(
        shim,
        tmp_path,
        """
Path(switch + ".space").touch()
print(told(lambda: put(b"b")))
Path(switch + ".space").unlink()
print(told(lambda: put(b"c")), engine.get(Family.RECORDS, b"a").decode(), engine.get(Family.RECORDS, b"b"))
crash()
""",
    )
    assert said == ["StorageFull", "StorageFull", "v", "None"]
    engine = RocksEngine.open(tmp_path / "data")
    assert engine.get(Family.RECORDS, b"a") == b"v"
    assert engine.get(Family.RECORDS, b"c") is None
    engine.close()


WITH_RESERVE = """
engine.close()
engine = RocksEngine.open(path, RocksSettings(reserve_bytes=1 << 20))
full = Path(switch + ".space")
put(b"unsynced")
full.touch()
"""


@pytest.mark.slow
def test_while_the_disk_is_full_the_engine_writes_to_its_reserve(shim: Path, tmp_path: Path) -> None:
    """A crash then loses nothing that was synced, and what was written before is there too, synced or not."""
    said = run_with_faults(
        shim,
        tmp_path,
        WITH_RESERVE
        + """
print(told(lambda: put(b"b")), told(lambda: put(b"c")), told(engine.sync))
print(*[engine.get(Family.RECORDS, key).decode() for key in (b"a", b"unsynced", b"b", b"c")])
print(len(list(engine.scan(Family.RECORDS, b"a", b"z"))), RESERVE_FILE in os.listdir(path))
crash()
""",
    )
    assert said == ["nothing"] * 3 + ["v"] * 4 + ["4", "False"]
    engine = RocksEngine.open(tmp_path / "data")
    assert [key for key, _ in engine.scan(Family.RECORDS, b"a", b"z")] == [b"a", b"b", b"c", b"unsynced"]
    engine.close()


@pytest.mark.slow
def test_the_engine_recreates_its_reserve_once_the_disk_has_space(shim: Path, tmp_path: Path) -> None:
    said = run_with_faults(
        shim,
        tmp_path,
        WITH_RESERVE
        + """
put(b"b")
for _ in range(2):
    engine.room(0.0)
    print(engine.room(RECOVERY_PAUSE_MS) > 1 << 20, told(lambda: put(b"c")), RESERVE_FILE in os.listdir(path))
    full.unlink(missing_ok=True)  # the first time, the disk only said that it had room
put(b"d")
engine.sync()
print(*[engine.get(Family.RECORDS, key).decode() for key in (b"a", b"unsynced", b"b", b"c", b"d")])
engine.close()
""",
    )
    assert said == ["False", "nothing", "False", "True", "nothing", "True"] + ["v"] * 5


@pytest.mark.slow
def test_a_file_erased_while_the_disk_is_full_is_also_deleted(shim: Path, tmp_path: Path) -> None:
    """The erasure is written to the reserve."""
    said = run_with_faults(
        shim,
        tmp_path,
        WITH_RESERVE
        + """
put(b"b")
batch = Batch()
batch.delete_range(Family.BUNDLES, b"film", b"filn")
engine.write(batch)
print(*[start.decode() for start, _ in engine._erased[Family.BUNDLES].ranges])
crash()
""",
    )
    assert said == ["film"]


@pytest.mark.slow
def test_the_reserve_log_survives_a_log_cleaner(shim: Path, tmp_path: Path) -> None:
    script = """
for key in (b"b", b"c"):
    put(key)
    engine.sync()
    for log in path.glob("*.log"):
        log.unlink()
crash()
"""
    run_with_faults(shim, tmp_path, WITH_RESERVE + script)
    with contextlib.closing(RocksEngine.open(tmp_path / "data")) as engine:
        assert [engine.get(Family.RECORDS, key) for key in (b"a", b"b", b"c")] == [b"v"] * 3


@pytest.mark.slow
def test_a_sync_of_the_reserve_that_fails_is_final(shim: Path, tmp_path: Path) -> None:
    said = run_with_faults(
        shim,
        tmp_path,
        WITH_RESERVE
        + """
put(b"b")
Path(switch + ".sync").touch()
print(told(engine.sync))
Path(switch + ".sync").unlink()
print(told(engine.sync), told(lambda: put(b"c")), told(lambda: engine.get(Family.RECORDS, b"b")))
crash()
""",
    )
    assert said == ["SyncFailed"] * 4


@pytest.mark.slow
def test_without_its_reserve_a_full_engine_refuses_writes(shim: Path, tmp_path: Path) -> None:
    """Somebody deleted the file after the engine looked at it."""
    said = run_with_faults(
        shim,
        tmp_path,
        WITH_RESERVE
        + """
(path / RESERVE_FILE).unlink()
print(told(lambda: put(b"b")), told(lambda: put(b"c")), engine.get(Family.RECORDS, b"a").decode())
crash()
""",
    )
    assert said == ["StorageFull", "StorageFull", "v"]


@pytest.mark.slow
def test_a_sync_concurrent_with_a_write_that_did_not_fit_is_not_final(shim: Path, tmp_path: Path) -> None:
    said = run_with_faults(
        shim,
        tmp_path,
        """
Path(switch + ".room").touch()  # or RocksDB goes on by itself at any moment, and a later sync succeeds
Path(switch + ".space").touch()
print(told(lambda: put(b"b")), told(engine.sync), told(engine.sync), engine.get(Family.RECORDS, b"a").decode())
crash()
""",
    )
    assert said == ["StorageFull"] * 3 + ["v"]


def test_a_stall_that_cannot_end_because_a_flush_did_not_fit_is_a_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Stalled:
        errors = 0

        def write(self, *_: object) -> None:
            raise Exception("Result incomplete: Write stall")

        def property_int_value(self, name: str) -> int:
            assert name == "rocksdb.background-errors"
            return self.errors

    engine, stalled = RocksEngine.open(tmp_path), Stalled()
    with monkeypatch.context() as patch:
        patch.setattr(engine, "_database", stalled)
        with pytest.raises(Overloaded):
            put(engine, b"a")
        stalled.errors = 1
        with pytest.raises(StorageFull):
            put(engine, b"a")
    engine.close()


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
def test_a_quota_is_a_full_disk_too(number: int) -> None:
    error = _convert_error(Exception(f"IO error: {os.strerror(number)}: While appending to file: 000004.log"), "write")
    assert isinstance(error, StorageFull)


WRITE_UNTIL_KILLED = """
import sys
from pathlib import Path
from cluster.ids import LogIndex, ReplicaId, ShardId, Term
from cluster.raft.effects import Persist
from cluster.raft.messages import HardState, Run
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.log import ShardLog
from cluster.shard.storage.rocks import RocksEngine
engine = RocksEngine.open(Path(sys.argv[1]))
logs = [ShardLog.open(engine, ShardId(shard)) for shard in range(3)]
batch = Batch()
while True:
    batch.clear()
    for log in logs:
        first = log.last_index + 1
        term = Term(1 + first // 100)
        payloads = [b"%d" % index * 20 for index in range(first, first + 10)]
        log.persist(batch, Persist(term, first, HardState(term, ReplicaId(2)), runs=[Run(LogIndex(first), term, payloads)]))
    engine.write(batch)
    engine.sync()
    print(logs[0].last_index, flush=True)
"""


@pytest.mark.slow
def test_everything_a_killed_writer_reported_as_synced_is_there(tmp_path: Path) -> None:
    """Trap 8: synced means on the disk, now and not some time later."""
    command = [sys.executable, "-c", WRITE_UNTIL_KILLED, str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as child:
        assert child.stdout is not None
        reported = 0
        while reported < 500:
            reported = int(child.stdout.readline())
        child.send_signal(signal.SIGKILL)
        for line in child.stdout:
            reported = int(line) if line.endswith("\n") else reported
    engine = RocksEngine.open(tmp_path)
    last = set()
    for shard in range(3):
        log = ShardLog.open(engine, ShardId(shard))
        log.verify()
        last.add(log.last_index)
        assert log.last_index >= reported
        assert log.hard_state.vote == 2
        found = [payload for run in log.runs(LogIndex(1), log.last_index, 1 << 40) for payload in run.payloads]
        assert found == [b"%d" % index * 20 for index in range(1, log.last_index + 1)]
    assert len(last) == 1, "a batch is there whole or not at all, for all shards alike"
    engine.close()


def fill(engine: RocksEngine) -> None:
    """Something of every family, in table files."""
    batch = Batch()
    log = ShardLog.open(engine, SHARD)
    runs = [Run(LogIndex(1), Term(1), [b"payload %d" % number for number in range(3000)])]
    log.persist(batch, Persist(Term(1), 1, HardState(Term(1), ReplicaId(1)), runs=runs))
    records, history = CheckpointStore(engine, SHARD), HistoryStore(engine, SHARD)
    records.put_metadata(batch, b"metadata")
    for number in range(300):
        document = DocumentId("chat", f"d{number:03}")
        records.put(batch, 0, document, os.urandom(100))
        records.index(batch, 0, document, NOT_WAITING, PendingWork(number, ("bob@acme",)))
    for number in range(300):
        history.append(batch, LOBBY, 1, number + 1, 1, os.urandom(100))
    BundleStore(engine).put(batch, bundle_hash(CODE), CODE)
    engine.write(batch)


USES: dict[Family, Callable[[Engine], object]] = {
    Family.META: lambda engine: (ShardLog.open(engine, SHARD).hard_state, CheckpointStore(engine, SHARD).metadata()),
    Family.LOG: lambda engine: ShardLog.open(engine, SHARD).runs(LogIndex(1), LogIndex(3000), 1 << 40),
    Family.RECORDS: lambda engine: CheckpointStore(engine, SHARD).scan_all(0, None, 1 << 30),
    Family.HISTORY: lambda engine: list(HistoryStore(engine, SHARD).read(LOBBY, 1, 1, 1000)),
    Family.BUNDLES: lambda engine: BundleStore(engine).get(bundle_hash(CODE)),
    Family.WAITS: lambda engine: (
        CheckpointStore(engine, SHARD).due(0, b"", 1 << 40, 1000),
        CheckpointStore(engine, SHARD).asking(0, "chat", "bob@acme", "", 1000),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("family", thinned(list(Family), 3))
def test_a_corrupt_table_file_is_detected_and_never_shortens_a_read(tmp_path: Path, family: Family) -> None:
    """A cursor over a corrupt block ends without an error of its own; only the cursor's status tells it from the end."""
    engine = RocksEngine.open(tmp_path)
    fill(engine)
    expected = USES[family](engine)
    others = set(tmp_path.glob("*.sst"))
    engine.flush([family])
    (table,) = set(tmp_path.glob("*.sst")) - others
    engine.close()
    good, told = table.read_bytes(), 0
    for part in range(1, 8):
        rotten = bytearray(good)
        rotten[len(good) * part // 16] ^= 0x20
        table.write_bytes(bytes(rotten))
        try:
            engine = RocksEngine.open(tmp_path)
        except StorageDamaged:
            told += 1
            continue
        try:
            # A flip in a part of the file that is not needed (statistics) may go unseen; wrong or less data may not.
            assert USES[family](engine) == expected
        except StorageDamaged:
            told += 1
        finally:
            engine.close()
    assert told >= 1


def test_a_scan_of_keys_reports_a_corrupt_block_instead_of_ending_there(tmp_path: Path) -> None:
    engine = RocksEngine.open(tmp_path)
    batch = Batch()
    for number in range(3000):
        batch.put(Family.WAITS, number.to_bytes(2) + os.urandom(40), b"")
    engine.write(batch)
    others = set(tmp_path.glob("*.sst"))
    engine.flush([Family.WAITS])
    (table,) = set(tmp_path.glob("*.sst")) - others
    engine.close()
    rotten = bytearray(table.read_bytes())
    rotten[len(rotten) // 2] ^= 0x20
    table.write_bytes(rotten)

    engine = RocksEngine.open(tmp_path)
    assert len(engine.scan_keys(Family.WAITS, b"", b"\xff", limit=100)) == 100
    with pytest.raises(StorageDamaged):
        engine.scan_keys(Family.WAITS, b"", b"\xff", limit=3000)
    engine.close()


def test_a_lost_table_file_keeps_the_engine_from_opening(tmp_path: Path) -> None:
    engine = RocksEngine.open(tmp_path)
    fill(engine)
    engine.flush()
    engine.close()
    next(tmp_path.glob("*.sst")).unlink()
    with pytest.raises(StorageDamaged):
        RocksEngine.open(tmp_path)


@pytest.mark.parametrize("name", ["CURRENT", "MANIFEST"])
def test_a_corrupt_catalogue_keeps_the_engine_from_opening(tmp_path: Path, name: str) -> None:
    engine = RocksEngine.open(tmp_path)
    fill(engine)
    engine.close()
    for path in tmp_path.glob(name + "*"):
        data = bytearray(path.read_bytes())
        data[len(data) // 2] ^= 1
        path.write_bytes(bytes(data))
    with pytest.raises(StorageError):
        RocksEngine.open(tmp_path)


def test_an_engine_reports_its_memory_use(tmp_path: Path) -> None:
    engine = RocksEngine.open(tmp_path)
    before = engine.memory_bytes()
    put(engine, b"a", b"v" * 1_000_000)
    assert 1_000_000 <= engine.memory_bytes() - before < 3_000_000
    engine.flush()
    assert engine.memory_bytes() - before < 1_000_000, "it is in a table file now"
    engine.close()
    assert engine.memory_bytes() == 0
