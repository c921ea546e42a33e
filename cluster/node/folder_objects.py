"""Creates the files of an archive that is a folder.

The client of object stores does this with hard links, which SMB, FAT and many file systems in user space lack. There a second
file beside the object says who may create it. The client never lists files whose names end like these: `#` and a number.

Invariant: a file appears whole under its name, also after a power cut, and never replaces another one.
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
"""What systems answer where there are no hard links."""
DRAFTS_KEPT_S: Final = 600.0
_DRAFT: Final = "draft#"


def create_file(path: Path, body: bytes, drafts: Path) -> bool:
    """Whether the file is new. False if there is one of this name. Raises OSError.

    drafts: the folder in which files are written before they get their names. All writers use the same, so each finds what a
    killed one has left. No erasure would reach that.
    """
    drafts.mkdir(exist_ok=True)
    try:
        with _draft(drafts, body) as staged:
            _remove_drafts(drafts, staged.stat().st_mtime - DRAFTS_KEPT_S)  # by the clock of the file server
            return _give_name(staged, path)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
    with _draft(path.parent, body) as staged:  # this part of the archive is on another file system
        return _give_name(staged, path)


@contextmanager
def _draft(folder: Path, body: bytes) -> Iterator[Path]:
    """A file with these bytes on disk, under a name that lasts until the block ends."""
    staged = folder / f"{_DRAFT}{secrets.randbits(63)}"
    try:
        with staged.open("wb") as file:
            file.write(body)
            file.flush()
            os.fsync(file.fileno())  # or a power cut may keep the name without the bytes
        yield staged
    finally:
        staged.unlink(missing_ok=True)


def _give_name(staged: Path, path: Path) -> bool:
    """Whether the draft has got this name. False if it is taken."""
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
    """Remove the drafts that were last written before this time. If a writer is only that slow, it fails and tries again."""
    for draft in folder.glob(f"{_DRAFT}*"):
        with suppress(FileNotFoundError):  # another writer was faster
            if draft.stat().st_mtime < before_s:
                draft.unlink()


def _create_alone(staged: Path, path: Path) -> bool:
    """The same without links: only the process that makes the file `claim` renames anything to this name."""
    claim = path.with_name(f"{path.name}#0")
    try:
        os.close(os.open(claim, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
    except FileExistsError:
        if path.exists():
            return False
        raise BlockingIOError(
            f"another process stores {path.name}; if none does, one has ended meanwhile: delete {claim}"
        ) from None
    try:
        if path.exists():
            return False
        staged.replace(path)
        return True
    finally:
        claim.unlink()
