"""Safety copies: the copies of its data directory that a node saves before a quorum recovery changes anything.

Each copy is a data directory named `before-recovery/TIME-TOKEN`. The names are the only record of the copies, so an operator
may delete one at any time.

Invariant: a directory with such a name is complete and durable, and the node never modifies its data.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
import shutil
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, Protocol

from cluster.errors import StorageError, StorageFull
from cluster.foundation.durable_files import FULL, replace_file, sync_directory
from cluster.foundation.logs import log_event
from cluster.node.membership.cluster_file import CLUSTER_FILE
from cluster.node.membership.data_directory import FENCED_FILE, IDENTITY_FILE, SAFETY_COPIES, SECRETS, STORE
from cluster.node.watchdogs.power_loss import POWER_FILE

DAY_MS: Final = 86_400_000
KEEP_MS: Final = 7 * DAY_MS
REUSE_MS: Final = DAY_MS
"""A retry reuses only a recent copy, because an older one could expire soon after the recovery."""
DELETE_RETRY_MS: Final = 3_600_000
_INCOMPLETE: Final = "incomplete"
"""The name of a copy while it is written or deleted."""
_FENCE: Final = b"this store is a safety copy: it lacks its node's later votes and writes, and would corrupt their cluster"
_TIME: Final = "%Y%m%dT%H%M%SZ"
_NAME: Final = re.compile(r"(?:.+\.)?(\d{8}T\d{6}Z)-([0-9a-f]{16})")
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class SafetyCopy:
    """A saved copy. token: the idempotency token of the request that created it."""

    path: str
    saved_ms: int
    token: int

    @property
    def expires_ms(self) -> int:
        return self.saved_ms + KEEP_MS


class SafetyCopies(Protocol):
    """The safety copies of one node."""

    def existing(self) -> list[SafetyCopy]: ...

    async def save(self, token: int, wall_ms: int) -> SafetyCopy:
        """Copy everything written so far, unless a copy is `reusable`. Raises StorageFull or StorageError."""
        ...


def reusable(copies: Iterable[SafetyCopy], token: int, wall_ms: int) -> SafetyCopy | None:
    """Return the copy that a recent attempt of the same request has saved, if any."""
    return next((each for each in copies if each.token == token and wall_ms < each.saved_ms + REUSE_MS), None)


def copy_name(token: int, wall_ms: int) -> str:
    """Return the name of a copy that is saved at this time. `ExpiringCopies` also accepts a prefix that ends with a dot."""
    return f"{datetime.fromtimestamp(wall_ms // 1000, UTC):{_TIME}}-{token:016x}"


class ExpiringCopies:
    """A directory with copies of data directories. Erasures do not reach them, so each is deleted after `KEEP_MS`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory.absolute()
        self._incomplete = self._directory / _INCOMPLETE
        self._lock = threading.Lock()
        """Not an asyncio lock, because a thread continues after its call is cancelled."""

    def existing(self) -> list[SafetyCopy]:
        try:
            names = sorted(os.listdir(self._directory))
        except OSError:
            return []
        copies = []
        for name in filter(None, map(_NAME.fullmatch, names)):
            with suppress(ValueError):
                saved_ms = 1000 * int(datetime.fromisoformat(name[1]).timestamp())
                copies.append(SafetyCopy(str(self._directory / name[0]), saved_ms, int(name[2], 16)))
        return copies

    async def expire(self, wall_ms: Callable[[], int]) -> None:
        """Delete each copy when it expires. Runs until cancelled."""
        while True:
            pause_ms = await asyncio.to_thread(self.delete_expired, wall_ms())
            await asyncio.sleep(pause_ms / 1000)

    def delete_expired(self, wall_ms: int) -> int:
        """Delete expired and incomplete copies. Returns the time until another can expire, even one that is not saved yet."""
        pause_ms = KEEP_MS
        with self._lock:
            try:
                self._delete_incomplete()
                for copy in self.existing():
                    if wall_ms < copy.expires_ms:
                        pause_ms = min(pause_ms, copy.expires_ms - wall_ms)
                    else:
                        Path(copy.path).rename(self._incomplete)
                        sync_directory(self._directory)
                        self._delete_incomplete()
            except OSError as error:
                _log.warning(
                    "cannot delete an expired copy of a data directory: %(why)s",
                    log_event("safety_copy_not_deleted", why=error),
                )
                return DELETE_RETRY_MS
        return pause_ms

    def _delete_incomplete(self) -> None:
        with suppress(FileNotFoundError):
            shutil.rmtree(self._incomplete)


class DiskSafetyCopies(ExpiringCopies):
    """The `SafetyCopies` in a data directory. checkpoint: see `RocksEngine.checkpoint`."""

    def __init__(self, data_dir: Path, checkpoint: Callable[[Path], None]) -> None:
        super().__init__(data_dir / SAFETY_COPIES)
        self._data_dir = data_dir
        self._checkpoint = checkpoint

    async def save(self, token: int, wall_ms: int) -> SafetyCopy:
        try:
            return await asyncio.to_thread(self._save, token, wall_ms)
        except OSError as error:
            kind = StorageFull if error.errno in FULL else StorageError
            raise kind(f"cannot write to {self._directory}: {error}") from error

    def _save(self, token: int, wall_ms: int) -> SafetyCopy:
        with self._lock:
            copy = reusable(self.existing(), token, wall_ms)
            if copy is None:
                path = self._directory / copy_name(token, wall_ms)
                self._directory.mkdir(mode=0o700, exist_ok=True)
                self._delete_incomplete()
                try:
                    self._write(self._incomplete)
                    self._incomplete.rename(path)
                finally:
                    self._delete_incomplete()
                _log.info("saved a safety copy in %(path)s", log_event("safety_copy_saved", path=path))
                copy = SafetyCopy(str(path), wall_ms // 1000 * 1000, token)
            # A retry syncs too, because the earlier attempt may have failed here.
            sync_directory(self._directory)
            sync_directory(self._data_dir)
            return copy

    def _write(self, target: Path) -> None:
        target.mkdir(mode=0o700)
        self._checkpoint(target / STORE)
        replace_file(target / STORE / FENCED_FILE, _FENCE)
        for name in (IDENTITY_FILE, CLUSTER_FILE, POWER_FILE, SECRETS):
            _copy(self._data_dir / name, target / name)
        sync_directory(target)


def _copy(source: Path, target: Path) -> None:
    """Durably copy a small file or directory, if it exists."""
    if source.is_dir():
        target.mkdir(mode=0o700)
        for each in source.iterdir():
            _copy(each, target / each.name)
        sync_directory(target)
    elif source.exists():
        replace_file(target, source.read_bytes())
