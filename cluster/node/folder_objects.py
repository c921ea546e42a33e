"""Creates the files of an archive that is a folder.

The client of object stores does this with hard links, which SMB, FAT and many file systems in user space lack. There a second
file beside the object says who may create it. The client never lists files whose names end like these: `#` and a number.

Invariant: a file appears whole under its name, also after a power cut, and never replaces another one.
"""

from __future__ import annotations

import errno
import os
import secrets
from pathlib import Path
from typing import Final

NO_LINKS: Final = frozenset((errno.EPERM, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS))
"""What systems answer where there are no hard links."""


def create_file(path: Path, body: bytes) -> bool:
    """Whether the file is new. False if there is one of this name. Raises OSError."""
    path.parent.mkdir(parents=True, exist_ok=True)
    staged = path.with_name(f"{path.name}#{1 + secrets.randbits(63)}")
    try:
        with staged.open("wb") as file:
            file.write(body)
            file.flush()
            os.fsync(file.fileno())  # or a power cut may keep the name without the bytes
        try:
            os.link(staged, path)
        except FileExistsError:
            return False
        except OSError as error:
            if error.errno not in NO_LINKS:
                raise
            return _create_alone(staged, path)
        return True
    finally:
        staged.unlink(missing_ok=True)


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
