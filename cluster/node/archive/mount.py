"""Detects that the file system of a directory archive is not mounted.

An unmounted mount point looks like an emptied archive, which the nodes would refill and offload documents to.
"""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from cluster.foundation.durable_files import replace_file

MOUNT_FILE: Final = "archive-mount"
"""The file in a data directory that holds the archive's path and its mount point, separated by a NUL byte."""


class ArchiveMount:
    """The innermost mount point on which an archive's directory has been seen. It is thread-safe.

    file: keeps the mount point across restarts. It is ignored if it describes another directory.
    """

    def __init__(self, root: Path, file: Path | None = None) -> None:
        self._root = root
        self._file = file
        self._lock = threading.Lock()
        self._seen = self._saved = self._load()

    def check(self) -> None:
        """Raise OSError if the directory is missing, or is no longer on the file system on which it was seen."""
        if not self._root.is_dir():
            raise FileNotFoundError("the directory does not exist")
        root = self._root.resolve()
        with self._lock:
            mount = next(each for each in (root, *root.parents) if os.path.ismount(each))
            if self._seen is not None and mount in self._seen.parents:
                accept = "restart" if self._file is None else f"delete {self._file} and restart"
                raise OSError(f"{self._seen} is no longer mounted; mount it, or {accept} to use the directory as it is")
            self._seen = mount
            if self._file is not None and mount != self._saved:
                with suppress(OSError):  # a full disk must not stop archiving, and the next check tries again
                    replace_file(self._file, bytes(self._root) + b"\0" + bytes(mount))
                    self._saved = mount

    def _load(self) -> Path | None:
        if self._file is not None:
            with suppress(OSError):
                root, _, mount = self._file.read_bytes().partition(b"\0")
                if root == bytes(self._root):
                    return Path(os.fsdecode(mount))
        return None
