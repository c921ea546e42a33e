"""Detects that a running node's store is no longer in its data directory.

Writes to deleted files still succeed, so the node notices nothing until it creates a file. It keeps serving, because its open
files may be the only copy of the data.
"""

from __future__ import annotations

import os
from pathlib import Path


class StorePresence:
    """A check that a path still leads to the store that is open there now."""

    def __init__(self, store: Path) -> None:
        # RocksDB keeps this file open and never replaces it, so no other file can get its inode.
        self._lock = store.absolute() / "LOCK"
        self._opened = self._lock.stat()

    def is_missing(self) -> bool:
        """Return whether the store was deleted, moved or replaced, or is inaccessible."""
        try:
            return not os.path.samestat(self._opened, self._lock.stat())
        except OSError:
            return True
