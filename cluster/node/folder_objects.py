"""Creates files atomically in an archive that is a local or mounted directory.

The object store library relies on hard links, which SMB, FAT and many FUSE file systems do not support. On those, a lock file
next to the object grants the right to create it. The library never lists such files, because their names end with `#` and a
number.

Invariant: a file appears complete under its name, even after a power loss, and never replaces another file.
"""

from __future__ import annotations

import errno
import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

NO_LINKS: Final = frozenset((errno.EPERM, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS))
"""The error codes of file systems that do not support hard links."""
DRAFTS_KEPT_S: Final = 600.0
_DRAFT: Final = "draft#"


def create_file(path: Path, body: bytes, drafts: Path) -> bool:
    """Create a file, and return False if it already exists. Raises OSError.

    drafts: the directory for temporary files. All writers share it, so any of them can remove the leftovers of a killed writer,
    which erasure would otherwise miss.
    """
    drafts.mkdir(exist_ok=True)
    try:
        with _draft(drafts, body) as staged:
            _remove_drafts(drafts, staged.stat().st_mtime - DRAFTS_KEPT_S)  # uses the file server's clock
            return _give_name(staged, path)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
    with _draft(path.parent, body) as staged:  # this part of the archive is on another file system
        return _give_name(staged, path)


@contextmanager
def _draft(folder: Path, body: bytes) -> Iterator[Path]:
    """Write `body` durably to a temporary file that exists until the block ends."""
    staged = folder / f"{_DRAFT}{secrets.randbits(63)}"
    try:
        with staged.open("wb") as file:
            file.write(body)
            file.flush()
            os.fsync(file.fileno())  # otherwise a power loss could keep the name but lose the contents
        yield staged
    finally:
        staged.unlink(missing_ok=True)


def _give_name(staged: Path, path: Path) -> bool:
    """Publish a temporary file under `path`, and return False if that already exists."""
    path.parent.mkdir(parents=True, exist_ok=True)
    try:
        os.link(staged, path)
    except FileExistsError:
        return False
    except OSError as error:
        if error.errno not in NO_LINKS:
            raise
        return _create_alone(staged, path)
    return True


def _remove_drafts(folder: Path, before_s: float) -> None:
    """Remove temporary files last modified before `before_s`. A writer that is merely slow then fails and retries."""
    for draft in folder.glob(f"{_DRAFT}*"):
        with suppress(FileNotFoundError):  # another writer removed it first
            if draft.stat().st_mtime < before_s:
                draft.unlink()


def _create_alone(staged: Path, path: Path) -> bool:
    """Publish a temporary file without hard links. Only the process that creates the lock file may rename to `path`."""
    claim = path.with_name(f"{path.name}#0")
    try:
        os.close(os.open(claim, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
    except FileExistsError:
        if path.exists():
            return False
        raise BlockingIOError(f"another process is writing {path.name}; if that process has crashed, delete {claim}") from None
    try:
        if path.exists():
            return False
        staged.replace(path)
        return True
    finally:
        claim.unlink()
