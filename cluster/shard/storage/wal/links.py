"""Hard links that protect RocksDB's write-ahead logs from programs that clean up `*.log` files.

RocksDB names its logs like text logs, and does not notice if one is deleted. Each log therefore has a second name: `000012.wal`
for `000012.log`. A cleaner then removes only a name, which can be restored without disk space, even after a crash.

Invariant: a link is removed only if RocksDB no longer needs its log, or the log has another name. Restoring an obsolete log is
harmless, because a crash just before its deletion has the same effect.
"""

from __future__ import annotations

import contextlib
import logging
import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

from cluster.foundation.durable_files import needs_full_sync, sync_directory
from cluster.foundation.logs import log_event
from cluster.shard.storage.wal.recovery import by_age

LOG: Final = ".log"
LINK: Final = ".wal"
_log = logging.getLogger(__name__)


class WalLinks:
    """The links to the write-ahead logs of an open database.

    oldest_needed: returns the number below which RocksDB deletes the logs itself.
    on_restored: called for each log that `update` restores.
    """

    def __init__(self, directory: Path, oldest_needed: Callable[[], int], on_restored: Callable[[], None]) -> None:
        self._directory = directory
        self._oldest_needed = oldest_needed
        self._on_restored = on_restored
        self._updating = threading.Lock()
        self._inodes: dict[Path, int] = {}
        """The logs that the last update found, oldest first."""
        self._listed_ns = 0
        """The directory's modification time before that update."""
        self._active: Path | None = None
        """The log that received the last batch."""
        self._sizes: dict[Path, int] = {}
        """The size of each log after its last batch."""

    @property
    def has_logs(self) -> bool:
        """Whether the last update found any log."""
        return bool(self._inodes)

    @property
    def is_outdated(self) -> bool:
        """Whether a log may have been created, deleted or made obsolete since the last update. Raises OSError."""
        if self._directory.stat().st_mtime_ns != self._listed_ns:
            return True
        oldest = self._oldest_needed()
        inodes = self._inodes
        return not inodes or any(int(log.stem) < oldest or _inode(log) != inode for log, inode in inodes.items())

    @property
    def sizes(self) -> dict[Path, int]:
        """The size that each needed log should have, oldest first. A log that received a batch is listed even if it is gone."""
        oldest = self._oldest_needed()
        logs = sorted(self._sizes.keys() | self._inodes.keys(), key=by_age)
        return {log: self._sizes.get(log, 0) for log in logs if int(log.stem) >= oldest}

    def is_needed(self, log: Path) -> bool:
        """Whether a recovery would replay this log."""
        return int(log.stem) >= self._oldest_needed()

    def update(self, *, wait: bool = False) -> None:
        """Restore deleted logs, link new ones, and remove the links of obsolete ones. Raises OSError.

        wait: whether the disk space of obsolete logs must be free on return.
        """
        with self._updating:
            listed_ns = self._directory.stat().st_mtime_ns
            orphans = _orphans(self._directory)
            oldest = self._oldest_needed()  # afterwards, because RocksDB may delete a log at any time
            for link in orphans:
                if int(link.stem) >= oldest:
                    _restore(link)
                    _report(link.with_suffix(LOG))
                    self._on_restored()
            self._inodes = link_logs(self._directory, oldest)
            self._listed_ns = listed_ns

            if self._inodes:  # a directory without any log does not open
                unlink = os.unlink if wait else _unlink_in_background
                obsolete = [link for link in _list_numbered_files(self._directory, LINK) if int(link.stem) < oldest]
                _unlink_obsolete(obsolete, unlink)

    def delete_obsolete(self) -> None:
        """Durably delete the obsolete logs and their links, without waiting for RocksDB. Raises OSError.

        A start validates every log that it finds, so a damaged one must not outlast a crash.
        """
        with self._updating:
            for suffix in (LINK, LOG):
                for file in _list_numbered_files(self._directory, suffix):
                    if not self.is_needed(file):
                        file.unlink(missing_ok=True)
            sync_directory(self._directory)

    def confirm_append(self) -> bool:
        """Return whether the batch that RocksDB has just written is in a file that has a name. Call it after every batch.

        It costs one stat, unless RocksDB has started a new log.
        """
        if self._active is None or not self._has_grown(self._active):
            with contextlib.suppress(OSError):
                self.update()
            self._sizes = self.sizes
            self._active = next(filter(self._has_grown, self._sizes), None)
        return self._active is not None

    def _has_grown(self, log: Path) -> bool:
        try:
            size = os.stat(log).st_size
        except OSError:
            return False
        if size <= self._sizes[log]:
            return False
        self._sizes[log] = size
        return True


def restore_logs(directory: Path) -> None:
    """Restore the deleted logs of a closed database."""
    was_cleaned = not _list_numbered_files(directory, LOG)  # otherwise RocksDB may have deleted them
    for link in _orphans(directory):
        _restore(link)
        if was_cleaned:
            _report(link.with_suffix(LOG))


def link_logs(directory: Path, oldest: int = 0) -> dict[Path, int]:
    """Link each log from number `oldest` on. Returns their inodes, oldest first."""
    inodes = {}
    for log in _list_numbered_files(directory, LOG):
        if int(log.stem) < oldest:
            continue
        inode = _inode(log)
        if inode is not None:
            inodes[log] = inode

    for log, inode in inodes.items():
        link = log.with_suffix(LINK)
        if _inode(link) != inode and not _is_orphan(link):
            with contextlib.suppress(OSError):  # the log has become obsolete, or the file system has no hard links
                link.unlink(missing_ok=True)  # copying a directory can turn its links into separate files
                os.link(log, link)
    return inodes


def rename_log(log: Path, target: Path) -> Path:
    """Rename a log. Its link is removed first, so that the log cannot be restored under its old name too."""
    log.with_suffix(LINK).unlink(missing_ok=True)
    return log.rename(target)


def unlink_flushed(directory: Path) -> None:
    """Update the links of a database that flushed everything as it closed."""
    if link_logs(directory):
        _unlink_obsolete(_orphans(directory), os.unlink)


def _unlink_obsolete(links: list[Path], unlink: Callable[[Path], None]) -> None:
    """Remove the last names of flushed logs, once the table files that replace them have left the drive's cache."""
    if links and needs_full_sync():
        sync_directory(links[0].parent)
    for link in links:
        unlink(link)


def _orphans(directory: Path) -> list[Path]:
    return [link for link in _list_numbered_files(directory, LINK) if _is_orphan(link)]


def _is_orphan(link: Path) -> bool:
    """Whether a link's log is missing, or was replaced with an empty file, as logrotate does."""
    try:
        kept = link.stat()
        log = link.with_suffix(LOG).stat()
    except FileNotFoundError:
        return link.exists()
    return kept.st_size > 0 and log.st_size == 0


def _restore(link: Path) -> None:
    log = link.with_suffix(LOG)
    log.unlink(missing_ok=True)
    os.link(link, log)


def _report(log: Path) -> None:
    _log.warning(
        "restored the write-ahead log %(path)s, which another program deleted: exclude the data directory from log cleanup",
        log_event("wal_restored", path=log),
    )


def _unlink_in_background(link: Path) -> None:
    """Remove a file, and leave it to another thread to free its blocks, which is slow for a large one."""
    file = os.open(link, os.O_RDONLY | os.O_CLOEXEC)
    try:
        link.unlink()
    finally:
        threading.Thread(target=os.close, args=(file,), name="unlink", daemon=True).start()


def _list_numbered_files(directory: Path, suffix: str) -> list[Path]:
    names = [name for name in os.listdir(directory) if name.endswith(suffix)]  # `glob` may hide an error as an empty result
    return sorted((directory / name for name in names if name.removesuffix(suffix).isdecimal()), key=by_age)


def _inode(path: Path) -> int | None:
    try:
        return path.stat().st_ino
    except FileNotFoundError:
        return None
