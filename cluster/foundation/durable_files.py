"""Durable files: the one function that syncs them, and atomic replacement, after which a file has its old or its new content.

On macOS, fsync only passes data to the drive, whose cache may lose or reorder it in a power failure. `F_FULLFSYNC` also flushes
that cache, and with it everything that was synced on the same drive before.
"""

from __future__ import annotations

import errno
import importlib
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final

FULL: Final = (errno.ENOSPC, errno.EDQUOT)
"""An exceeded quota counts as a full disk."""
_UNSUPPORTED: Final = (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL)
"""The errors of a file system without `F_FULLFSYNC`, such as a network share."""
_macos_fcntl = importlib.import_module("fcntl") if sys.platform == "darwin" else None  # clients also run where it is missing


def needs_full_sync() -> bool:
    """Whether a plain fsync, such as RocksDB's, leaves data in the drive's cache until the next `sync_file`."""
    return _macos_fcntl is not None


def sync_file(descriptor: int, *, data_only: bool = False) -> None:
    """Make an open file or directory durable. Raises OSError, after which it is unknown which writes are durable.

    data_only: whether the file's timestamps may be lost.
    """
    if _macos_fcntl is not None:
        try:
            _macos_fcntl.fcntl(descriptor, _macos_fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in _UNSUPPORTED:  # a second attempt would hide the loss
                raise
            os.fsync(descriptor)
    elif data_only:
        os.fdatasync(descriptor)
    else:
        os.fsync(descriptor)


def replace_file(path: Path, data: bytes) -> None:
    """Atomically replace a file with one that only its owner can read and write. Raises OSError."""
    with replacing(path) as file:
        file.write(data)


@contextmanager
def replacing(path: Path) -> Iterator[BinaryIO]:
    """Like `replace_file`, for content that is written in pieces. If the block fails, the old file is unchanged."""
    draft = path.with_name(f"{path.name}.{os.urandom(4).hex()}.draft")  # another process may be replacing the same file
    descriptor = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(descriptor, "wb") as file:
            yield file
            file.flush()
            sync_file(file.fileno())
        draft.replace(path)
    except BaseException:
        draft.unlink(missing_ok=True)
        raise
    sync_directory(path.parent)


def sync_directory(path: Path) -> None:
    """Sync a directory, so that its entries are durable. Raises OSError."""
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        sync_file(directory)
    finally:
        os.close(directory)
