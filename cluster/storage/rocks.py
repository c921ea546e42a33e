"""The durable engine: one RocksDB for each node, with a column family for each `Family` and one write-ahead log.

`write` appends to the write-ahead log without waiting for the disk. `sync` is one fdatasync of that log. It releases the
interpreter lock, so it can run in another thread. A stalled RocksDB refuses writes (Overloaded) and does not block.

On a full disk RocksDB accepts no more writes after one that did not fit. Then the engine writes to its reserve
(cluster/storage/reserve_log.py), and keeps these changes in memory for reads. When the disk has room for what is in memory, the
engine recovers as after a crash.

The directory has these files beside RocksDB's own:

    FORMAT    a copy of the layout's version, written last when the directory is created
    OWNER     locked while a process uses the directory
    SYNCED    the number of a durable change. If the write-ahead log ends before it, durable changes were lost. Without the file
              this would look like an unfinished last write. Each batch also says what was durable before it
              (cluster/storage/wal_recovery.py), because a power cut may take the newest content of this file.
    RESERVE   room for what is written while the disk has none (cluster/storage/reserve.py)
    ERASED    large files that are deleted, and whose bytes may still be in other files here (cluster/storage/erased.py)

Invariants: after a failed sync, or any error after which it is unknown what is durable, every call raises that error. A
directory that is in use, too new or damaged is not changed, except that writes which were never synced may be gone.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import logging
import os
import re
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from rocksdict import (
    AccessType,
    BlockBasedOptions,
    Cache,
    ColumnFamily,
    DBCompressionType,
    DBRecoveryMode,
    Options,
    Rdict,
    RdictIter,
    ReadOptions,
    WriteBatch,
    WriteOptions,
)

from cluster.durable_files import replace_file
from cluster.errors import ClusterError, DirectoryInUse, Overloaded, StorageDamaged, StorageError, StorageFull, SyncFailed
from cluster.logs import log_event
from cluster.storage.engine import Batch, Family
from cluster.storage.erased import ErasedRanges, KeyRange
from cluster.storage.format import FORMAT_VERSION, check_version, ensure_format
from cluster.storage.overlay import Overlay
from cluster.storage.reserve import Reserve
from cluster.storage.reserve_log import ReserveLog, family_numbers
from cluster.storage.wal_recovery import PROCESS_BYTES, apply_cuts, find_cuts, mark

MIB = 1024 * 1024
STALL_RETRY_AFTER_MS = 50
RECLAIM_PAUSE_MS: Final = 5_000.0
RECLAIM_PAUSE_MS_MAX: Final = 300_000.0
SCRUB_PAUSE_MS: Final = 60_000.0
"""Each time all families are flushed, so many erased files share one."""
RECOVERY_PAUSE_MS: Final = 1_000.0
"""A disk may tell of room that this user does not get. A recovery blocks the node, so it is not tried all the time."""
RECOVERY_SLACK_BYTES: Final = 2 * MIB
"""For the small files that RocksDB makes when it opens a directory."""
FULL: Final = (errno.ENOSPC, errno.EDQUOT)
"""A disk is full for a user who has reached a quota."""
FILE_NUMBER: Final = re.compile(r"^ (\d+):", re.MULTILINE)
"""The number of each table file in RocksDB's list of a family's files."""
FORMAT_FILE = "FORMAT"
OWNER_FILE = "OWNER"
SYNCED_FILE = "SYNCED"
_log = logging.getLogger(__name__)


@dataclass(slots=True, frozen=True)
class RocksSettings:
    """The settings for operators. All others are chosen here, for a small machine.

    reserve_bytes: room on the disk that only this engine may use. It should hold what is in memtables.
    block_cache_bytes: memory for blocks of all families. memtable_bytes: memory for data that is not in table files yet.
    wal_bytes_max: the size of the write-ahead logs at which the oldest memtable is flushed. It limits the time to open.
    open_files_max: table files that are kept open; -1 for all.
    """

    reserve_bytes: int = 0
    block_cache_bytes: int = 64 * MIB
    memtable_bytes: int = 96 * MIB
    wal_bytes_max: int = 128 * MIB
    open_files_max: int = -1


class RocksEngine:
    """Engine (cluster/storage/engine.py) over RocksDB. Made by `open`."""

    __slots__ = (
        "_database",
        "_durable",
        "_erased",
        "_failure",
        "_families",
        "_handles",
        "_numbers",
        "_overflow",
        "_overlay",
        "_owner",
        "_path",
        "_process",
        "_reclaim_due_ms",
        "_reclaim_pause_ms",
        "_reclaimer",
        "_reclaiming",
        "_recovery_due_ms",
        "_reserve",
        "_reserve_log",
        "_scrub_due_ms",
        "_scrubbed",
        "_settings",
        "_synced",
        "_syncing",
        "_write_options",
    )

    def __init__(self, path: Path, settings: RocksSettings, owner: int, reserve: Reserve) -> None:
        """Internal: use `open`."""
        self._path = path
        self._settings = settings
        self._owner = owner
        self._reserve = reserve
        self._failure: ClusterError | None = None
        self._overflow: StorageFull | None = None
        """Why RocksDB takes no writes."""
        self._reserve_log: ReserveLog | None = None
        """Takes the writes instead."""
        self._overlay = Overlay()
        """What is in that log."""
        self._recovery_due_ms: float | None = None
        """When `room` may recover. It has the time, and sets this."""
        self._syncing = threading.Lock()
        """Held during a sync, and while the database is replaced."""
        self._reclaiming = threading.Lock()
        """Held during a compaction of `reclaim` or `scrub`, and while the database is closed."""
        self._reclaimer: threading.Thread | None = None
        self._reclaim_pause_ms = RECLAIM_PAUSE_MS
        self._reclaim_due_ms = 0.0
        self._erased = ErasedRanges(path)
        self._scrub_due_ms = 0.0
        self._scrubbed = 0
        """How many of the erased ranges the last `scrub` has finished."""
        self._synced = -1
        self._write_options = WriteOptions()
        self._write_options.no_slowdown = True
        self._open_with_room()
        self._synced = os.open(path / SYNCED_FILE, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644)

    def _open_with_room(self) -> None:
        """Cut off what a crash left unfinished, and open the database. That writes all that is in its logs to table files, so
        it may take the reserve.
        """
        apply_cuts(find_cuts(self._path, _noted(self._path)))
        try:
            self._open_database()
        except StorageFull:
            if not self._reserve.held:
                raise
            self._reserve.give_up()
            self._open_database()
        self._fill_reserve()

    def _fill_reserve(self) -> None:
        """The logs are deleted when the database is open. The reserve takes their room before others do."""
        with contextlib.suppress(OSError):
            self._reserve.look()

    def _open_database(self, *, for_reads: bool = False) -> None:
        """Recover what the directory holds. for_reads: it needs no room then, and takes no writes."""
        path, settings = self._path, self._settings
        access = AccessType.read_only() if for_reads else AccessType.read_write()
        try:
            self._database = Rdict(str(path), _database_options(settings), _family_options(settings), access)
        except Exception as error:
            raise _typed(error, f"open {path}") from error
        _check_synced(path, self._database)
        if not for_reads:
            self._process = os.urandom(PROCESS_BYTES)
            self._durable: int = self._database.latest_sequence_number()  # RocksDB has moved all that it found to table files
        self._families: dict[Family, Rdict] = {f: self._database.get_column_family(f.value) for f in Family}
        self._handles: dict[Family, ColumnFamily] = {f: self._database.get_column_family_handle(f.value) for f in Family}
        self._numbers = family_numbers(path)

    @classmethod
    def open(
        cls,
        path: Path,
        settings: RocksSettings | None = None,
        *,
        free_bytes: Callable[[], int] | None = None,
    ) -> RocksEngine:
        """Open a directory, or create it if it does not exist or is empty.

        free_bytes: replaces the free space of the disk, for tests. Raises DirectoryInUse, FormatTooNew, StorageDamaged (also
        when the database of a used directory is missing), StorageFull or StorageError. The content is unchanged then.
        """
        path.mkdir(parents=True, exist_ok=True)
        owner = _lock(path)
        try:
            marked = _check_marker(path)
            settings = settings or RocksSettings()
            reserve = Reserve(path, settings.reserve_bytes, free_bytes or (lambda: _free_bytes(path)))
            reserve.open()
            engine = cls(path, settings, owner, reserve)
        except BaseException:
            os.close(owner)
            raise
        try:
            ensure_format(engine)
            if not marked:
                replace_file(path / FORMAT_FILE, f"{FORMAT_VERSION}\n".encode())
        except BaseException:
            engine.close()
            raise
        return engine

    def get(self, family: Family, key: bytes) -> bytes | None:
        """See Engine.get. Raises StorageDamaged when the block with the key is corrupt."""
        if self._failure is not None:
            raise self._failure
        if self._reserve_log is not None and self._overlay.hides(family, key):
            return self._overlay.get(family, key)
        try:
            value: bytes | None = self._families[family].get(key)
        except Exception as error:
            raise _typed(error, f"read {family.value}") from error
        return value

    def scan(
        self, family: Family, start: bytes, end: bytes, *, limit: int | None = None, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """See Engine.scan. Later writes do not change the result. Raises StorageDamaged at a corrupt block."""
        if self._failure is not None:
            raise self._failure
        assert limit is None or limit >= 0
        if start >= end or limit == 0:
            return iter(())
        options = ReadOptions()
        options.set_iterate_lower_bound(start)
        options.set_iterate_upper_bound(end)
        cursor = self._families[family].iter(options)
        if self._reserve_log is None:
            return _pairs(cursor, start, end, limit, reverse)
        return self._overlay.scan(family, start, end, _pairs(cursor, start, end, None, reverse), limit, reverse)

    def write(self, batch: Batch) -> None:
        """See Engine.write. If the disk is full (ENOSPC), and there is no reserve any more, writes raise StorageFull until the
        directory is opened again. The batch may be there then or not."""
        if self._reserve_log is None:
            try:
                self._write(batch)
                return
            except StorageFull:
                if not self._reserve.held or len(self._numbers) < len(Family):
                    raise
                self._begin_reserve_log()  # if the batch is there already, it changes nothing
        self._write_to_reserve(batch)

    def _write(self, batch: Batch) -> None:
        if self._failure is not None:
            raise self._failure
        if self._overflow is not None:
            raise self._overflow
        handles = self._handles
        changes = WriteBatch(raw_mode=True)
        durable = mark(self._process, self._durable)
        changes.delete_range(durable, durable, handles[Family.META])
        put = changes.put
        for family, key, value, end in batch.operations:
            if value is not None:
                put(key, value, handles[family])
            elif end is None:
                changes.delete(key, handles[family])
            elif key < end:
                changes.delete_range(key, end, handles[family])
                if family is Family.BUNDLES:
                    self._erased.add(key, end)
        if changes.len() == 1:
            return  # RocksDB does not count a batch that changes nothing when it recovers it
        try:
            self._database.write(changes, self._write_options)
        except Exception as error:
            refusal = _typed(error, "write")
            if isinstance(refusal, Overloaded) and self._database.property_int_value("rocksdb.background-errors"):
                refusal = StorageFull(f"write: {error}, because what is in memory did not fit on the disk")  # it would not end
            # RocksDB accepts no writes after one that failed. With a full disk, reads still work.
            if isinstance(refusal, StorageFull):
                self._overflow = refusal
            elif isinstance(refusal, StorageError):
                self._failure = refusal
            raise refusal from error

    def _begin_reserve_log(self) -> None:
        """Raises SyncFailed if it is unknown what is durable."""
        _log.warning(
            "the disk of %(path)s is full: the storage engine writes to its reserve (%(reserve)s)",
            log_event("disk_full", path=self._path, reserve=self._overflow),
        )
        with self._syncing:
            try:
                last_sequence = self._database.latest_sequence_number()
                self._reserve_log = ReserveLog.begin(self._reserve.path, self._numbers, last_sequence)
            except OSError as error:
                self._failure = SyncFailed(f"sync of {self._path} failed: {error}")
                raise self._failure from error
            self._reserve.open()
            self._overlay = Overlay()
            self._durable = self._reserve_log.last_sequence
            self._recovery_due_ms = None

    def _write_to_reserve(self, batch: Batch) -> None:
        if self._failure is not None:
            raise self._failure
        assert self._reserve_log is not None
        self._reserve_log.write(batch, mark(self._process, self._durable))
        self._overlay.write(batch)
        for family, key, _, end in batch.operations:
            if family is Family.BUNDLES and end is not None and key < end:
                self._erased.add(key, end)

    def _open_again(self) -> None:
        """Raises StorageFull, and the engine has failed then."""
        with self._syncing:
            self._database.cancel_all_background(False)  # else closing waits a second for an attempt to go on
            self._close_database()
            try:
                self._open_with_room()
            except (ClusterError, OSError) as error:
                self._failure = StorageFull(f"the disk of {self._path} is full, and recovery failed: {error}")
                raise self._failure from error
            self._overflow = None

    def _leave_reserve_log(self, log: ReserveLog) -> None:
        """Open the database again, which moves all that is in its logs to table files. If others take the room before that, the
        reserve stays in use.
        """
        with self._syncing:
            self._recovery_due_ms = None
            self._database.cancel_all_background(False)
            self._close_database()
            try:
                log.database_closed()
                try:
                    self._open_database()
                except StorageFull as error:
                    _log.warning(
                        "the disk of %(path)s is full again: %(why)s",
                        log_event("disk_full", path=self._path, why=error),
                    )
                    log.move_ahead()
                    self._open_database(for_reads=True)
                    return
            except (ClusterError, OSError) as error:
                self._failure = StorageFull(f"the disk of {self._path} is full, and recovery failed: {error}")
                raise self._failure from error
            log.close()
            self._reserve_log = self._overflow = None
            self._overlay = Overlay()
        self._fill_reserve()
        _log.warning("the disk of %(path)s has room again", log_event("disk_has_room", path=self._path))

    def room(self, now_ms: float) -> int:
        """How many bytes this engine may still write, with its reserve. When there is room, this also fills the reserve, or
        ends its use. Raises OSError if the disk does not tell.
        """
        log = self._reserve_log
        if log is not None and self._recovery_due_ms is None:
            self._recovery_due_ms = now_ms + RECOVERY_PAUSE_MS
        elif log is not None and self._recovery_due_ms is not None and now_ms >= self._recovery_due_ms:
            logs = sum(path.stat().st_size for path in self._path.glob("*.log")) - log.left_bytes
            if self._reserve.free_bytes() >= logs + RECOVERY_SLACK_BYTES:
                self._leave_reserve_log(log)
        return self._reserve.look() if self._reserve_log is None else self._reserve_log.left_bytes

    @property
    def reserved_bytes(self) -> int:
        """How much of the disk is kept for this engine now."""
        return self._reserve.held if self._reserve_log is None else self._reserve_log.left_bytes

    def sync(self) -> None:
        """See Engine.sync. It may run in another thread while the owner's thread reads and writes.

        Raises StorageFull if a write did not fit on the disk at the same time. Nothing is lost then: sync again after it.
        """
        with self._syncing:
            if self._failure is not None:
                raise self._failure
            log = self._reserve_log
            change = self._database.latest_sequence_number() if log is None else log.last_sequence
            try:
                if log is None:
                    self._database.flush_wal(True)
                else:
                    log.sync()
            except Exception as error:
                if "Writer has previous error" in str(error):  # it did not try
                    raise StorageFull(f"sync of {self._path}: a write did not fit") from error
                self._failure = SyncFailed(f"sync of {self._path} failed: {error}")
                raise self._failure from error
            self._durable = change
        # This file is not synced, because an older number in it does no harm: it only detects less. Some file systems need room
        # to replace it. One less is noted, because RocksDB does not count the mark of the last batch when it recovers.
        with contextlib.suppress(OSError):
            os.pwrite(self._synced, b"%020d\n" % (change - 1), 0)

    def flush(self, families: Iterable[Family] = tuple(Family)) -> None:
        """Write these families to table files, so that the next start has less to recover. Blocks."""
        if self._failure is not None:
            raise self._failure
        try:
            for family in families:
                self._families[family].flush(True)
        except Exception as error:
            raise _typed(error, "flush") from error

    def begin_flush(self) -> None:
        """The same in the background, and without an error: RocksDB does it by itself when it has to."""
        if self._failure is None:
            with contextlib.suppress(Exception):
                for family in self._families.values():
                    family.flush(False)

    def reclaim(self, now_ms: float) -> None:
        """Begin to give the room of what was deleted back to the disk. Ask now and then while there is too little.

        RocksDB itself does it only when more is written, which a full disk does not take. After a compaction that did not fit,
        it waits for room for all that the next one reads, also if that is deleted. So the database is opened again first; the
        pause before that doubles.
        """
        if now_ms < self._reclaim_due_ms or not self._may_compact:
            return
        if self._database.property_int_value("rocksdb.background-errors"):
            self._reclaim_pause_ms = min(2 * self._reclaim_pause_ms, RECLAIM_PAUSE_MS_MAX)
            self._open_again()
        else:
            self._reclaim_pause_ms = RECLAIM_PAUSE_MS
        self._reclaim_due_ms = now_ms + self._reclaim_pause_ms
        self._in_background(self._reclaim)

    def scrub(self, now_ms: float) -> None:
        """Begin to take the bytes of erased files off the disk. Ask now and then while it has room."""
        if not self._may_compact:
            return
        if self._scrubbed:
            self._erased.forget(self._scrubbed)
            self._scrubbed = 0
        if self._erased.ranges and now_ms >= self._scrub_due_ms:
            self._scrub_due_ms = now_ms + SCRUB_PAUSE_MS
            self._in_background(partial(self._scrub, self._erased.ranges.copy()))

    @property
    def _may_compact(self) -> bool:
        return self._takes_writes and not (self._reclaimer is not None and self._reclaimer.is_alive())

    def _in_background(self, compact: Callable[[], None]) -> None:
        def run() -> None:
            try:
                compact()
            except Exception as error:
                _log.warning(
                    "%(path)s: the room of deleted data is not free yet: %(why)s",
                    log_event("disk_not_tidied", path=self._path, why=error),
                )

        self._reclaimer = threading.Thread(target=run, name="reclaim", daemon=True)
        self._reclaimer.start()

    def _reclaim(self) -> None:
        """Compact the files in which something is deleted. Others are left alone, so it costs little if nothing is."""
        for family in Family:
            self._compact(family, self._deleted(family))

    def _scrub(self, ranges: list[KeyRange]) -> None:
        """The bytes may be in a write-ahead log too, which stays until all families have what it holds in table files."""
        for family in Family:
            with self._reclaiming:
                if self._takes_writes:
                    self._families[family].flush(True)
        self._compact(Family.BUNDLES, ranges)
        if self._takes_writes:
            self._scrubbed = len(ranges)

    def _compact(self, family: Family, ranges: list[KeyRange]) -> None:
        for start, end in ranges:
            with self._reclaiming:
                if self._takes_writes:
                    self._families[family].compact_range(start, end)

    def _deleted(self, family: Family) -> list[KeyRange]:
        """The ranges of the files in which something is deleted, after a flush, because new deletions are in memory."""
        with self._reclaiming:
            if not self._takes_writes:
                return []
            handle = self._families[family]
            handle.flush(True)
            numbers = set(FILE_NUMBER.findall(handle.property_value("rocksdb.sstables") or ""))
            return [
                (file["start_key"], file["end_key"])
                for file in self._database.live_files()
                if file["num_deletions"] and Path(file["name"]).stem.lstrip("0") in numbers
            ]

    @property
    def _takes_writes(self) -> bool:
        return self._failure is None and self._overflow is None

    def memory_bytes(self) -> int:
        """What buffers and the cache take now. They fill up to their limits and stay there."""
        if self._failure is not None:
            return 0
        buffers = sum(family.property_int_value("rocksdb.cur-size-all-mem-tables") or 0 for family in self._families.values())
        return buffers + (self._database.property_int_value("rocksdb.block-cache-usage") or 0)

    def close(self) -> None:
        """Release the directory. A second call does nothing."""
        if self._owner < 0:
            return
        if self._failure is None:
            self._failure = StorageError("the engine is closed")
        try:
            error = self._close_database()
            if error is not None and self._overflow is None:
                raise _typed(error, "close") from error
            if self._reserve_log is not None:
                self._reserve_log.database_closed()
        finally:
            if self._reserve_log is not None:
                self._reserve_log.close()
            os.close(self._synced)
            os.close(self._owner)
            self._owner = -1

    def _close_database(self) -> Exception | None:
        """Returns the first error. After a write that did not fit, each part has one, and is closed nevertheless."""
        first: Exception | None = None
        if not self._families:
            return None  # a recovery failed
        interrupted = self._reclaiming.locked()
        if interrupted:
            self._database.cancel_all_background(False)
        with self._reclaiming:
            self._handles.clear()
            for part in (*self._families.values(), self._database):
                try:
                    part.close()
                except Exception as error:
                    first = first or error
            self._families.clear()
            del self._database
        return None if interrupted else first


def _pairs(cursor: RdictIter, start: bytes, end: bytes, limit: int | None, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
    # A cursor also ends at a corrupt block. Only its status shows the difference.
    if reverse:
        cursor.seek_to_last()
        step = cursor.prev
    else:
        cursor.seek(start)
        step = cursor.next
    valid, key, value = cursor.valid, cursor.key, cursor.value
    left = -1 if limit is None else limit
    while left != 0 and valid():
        at = key()
        if at < start:  # with an empty range, seek_to_last may end before the lower bound
            break
        yield at, value()
        step()
        left -= 1
    if left != 0:
        try:
            cursor.status()
        except Exception as error:
            raise _typed(error, "scan") from error


def _typed(error: Exception, doing: str) -> ClusterError:
    """The error of `cluster.errors` for a text from RocksDB."""
    text = str(error)
    if text.startswith("Result incomplete") or "Write stall" in text:
        return Overloaded("the storage engine stalls", retry_after_ms=STALL_RETRY_AFTER_MS)
    if any(os.strerror(number) in text for number in FULL):
        return StorageFull(f"{doing}: {text}")
    if "LOCK: " in text:
        return DirectoryInUse(f"{doing}: another process uses the directory ({text})")
    if "Corruption" in text or "No such file" in text:
        return StorageDamaged(f"{doing}: {text}", engine="rocksdb")
    return StorageError(f"{doing}: {text}")


def check_unused(path: Path) -> None:
    """Raise DirectoryInUse if another process uses the directory."""
    if path.exists():
        os.close(_lock(path))


def _lock(path: Path) -> int:
    owner = os.open(path / OWNER_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    try:
        fcntl.flock(owner, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        os.close(owner)
        raise DirectoryInUse(f"another process uses {path}", path=str(path)) from error
    return owner


def _check_marker(path: Path) -> bool:
    """Whether the directory was created completely. Raises FormatTooNew or StorageDamaged before RocksDB sees it."""
    marker, current = path / FORMAT_FILE, path / "CURRENT"
    if not marker.exists():
        if not current.exists() and any(path.glob("*.sst")):
            raise StorageDamaged(f"{path} holds table files, but neither {FORMAT_FILE} nor CURRENT", path=str(path))
        return False
    text = marker.read_text("ascii", errors="replace").strip()
    if not text.isdecimal():
        raise StorageDamaged(f"{marker} does not hold a format version", path=str(marker))
    check_version(int(text))
    if not current.exists():
        raise StorageDamaged(f"{path} was in use before, but its database is gone", path=str(path))
    if not any(path.glob("*.log")):
        # There is always one. Without it, RocksDB would open and silently lack everything since the last flush.
        raise StorageDamaged(f"the write-ahead log of {path} is gone", path=str(path))
    return True


def _noted(path: Path) -> int:
    """The change in SYNCED, or -1 if a power cut took the file or its content."""
    try:
        return int((path / SYNCED_FILE).read_text("ascii", errors="replace"))
    except (FileNotFoundError, ValueError):
        return -1


def _check_synced(path: Path, database: Rdict) -> None:
    """Close the database and raise StorageDamaged when durable changes are missing."""
    noted = _noted(path)
    last = database.latest_sequence_number()
    if last < noted:
        database.close()
        raise StorageDamaged(
            f"the newest change in {path} is {last}, but {noted} was durable: the end of the write-ahead log is gone",
            path=str(path),
        )


def _free_bytes(path: Path) -> int:
    stat = os.statvfs(path)
    return stat.f_bavail * stat.f_frsize


def _database_options(settings: RocksSettings) -> Options:
    options = Options(raw_mode=True)
    options.create_if_missing(True)
    options.create_missing_column_families(True)
    # The default (point in time) silently drops everything after a damaged record.
    options.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
    options.set_max_background_jobs(2)
    options.set_max_open_files(settings.open_files_max)
    options.set_db_write_buffer_size(settings.memtable_bytes)
    options.set_max_total_wal_size(settings.wal_bytes_max)
    # Table files are written to disk while they grow, so that no large write delays the fdatasync of the log.
    options.set_bytes_per_sync(MIB)
    options.set_avoid_unnecessary_blocking_io(True)
    options.set_skip_stats_update_on_db_open(True)
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    options.set_keep_log_file_num(4)
    options.set_max_log_file_size(4 * MIB)
    return options


def _family_options(settings: RocksSettings) -> dict[str, Options]:
    cache = Cache(settings.block_cache_bytes)
    share = min(1.0, settings.memtable_bytes / RocksSettings().memtable_bytes)

    def options(buffer_bytes: int, upper: DBCompressionType, bottom: DBCompressionType, *, bloom: bool) -> Options:
        return _options(cache, int(share * buffer_bytes), upper, bottom, bloom=bloom)

    none, lz4, zstd = DBCompressionType.none(), DBCompressionType.lz4(), DBCompressionType.zstd()
    history = options(16 * MIB, lz4, zstd, bloom=False)
    # Without this, the space of deleted history stays taken until as much is written again.
    history.add_compact_on_deletion_collector_factory(1_000, 500, 0.0)
    # Most log entries are deleted before they reach a table file, and few are ever read.
    return {
        Family.META.value: options(4 * MIB, none, none, bloom=True),
        Family.LOG.value: options(32 * MIB, none, none, bloom=False),
        Family.RECORDS.value: options(16 * MIB, lz4, zstd, bloom=True),
        Family.HISTORY.value: history,
        Family.BUNDLES.value: options(4 * MIB, zstd, zstd, bloom=False),
        Family.WAITS.value: options(4 * MIB, lz4, lz4, bloom=False),
    }


def _options(cache: Cache, buffer_bytes: int, upper: DBCompressionType, bottom: DBCompressionType, *, bloom: bool) -> Options:
    blocks = BlockBasedOptions()
    blocks.set_block_cache(cache)
    blocks.set_block_size(16 * 1024)
    blocks.set_cache_index_and_filter_blocks(True)
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(True)
    blocks.set_format_version(5)
    if bloom:
        blocks.set_bloom_filter(10, False)
    options = Options(raw_mode=True)
    options.set_block_based_table_factory(blocks)
    options.set_write_buffer_size(buffer_bytes)
    options.set_max_write_buffer_number(3)
    options.set_target_file_size_base(buffer_bytes)
    options.set_max_bytes_for_level_base(4 * buffer_bytes)
    options.set_level_compaction_dynamic_level_bytes(True)
    options.set_compression_type(upper)
    options.set_bottommost_compression_type(bottom)
    return options
