"""Private directories for user data and secrets, which other local users cannot read and git ignores."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Collection, Iterator
from fnmatch import fnmatch
from pathlib import Path
from typing import Final

ONLY_OWNER: Final = 0o077
"""The umask of long-running processes that write to private directories."""
IGNORE_FILE: Final = ".gitignore"


def keep_private(folder: Path, own: Collection[str]) -> None:
    """Create a private directory, or restrict the permissions of an existing one.

    `own` holds the glob patterns of the entries that Moot creates. Other entries are left unchanged, and if there are any, no
    `.gitignore` is written, because it would hide them too. Raises OSError if the directory cannot be created.
    """
    folder.mkdir(mode=stat.S_IRWXU, parents=True, exist_ok=True)
    tighten(folder)
    names = os.listdir(folder)
    made = [name for name in names if any(fnmatch(name, pattern) for pattern in own)]
    for name in made:
        for path in _inside(folder / name):
            tighten(path)
    if len(made) == len(names):
        with contextlib.suppress(OSError):  # for example, the disk is full
            (folder / IGNORE_FILE).write_text("*\n")
            tighten(folder / IGNORE_FILE)


def private(path: str, flags: int) -> int:
    """An `opener` that creates files accessible only to their owner. An existing file keeps its mode."""
    return os.open(path, flags, stat.S_IRUSR | stat.S_IWUSR)


def tighten(path: Path) -> None:
    """Remove all group and other permissions.

    Errors are ignored, because some file systems have no modes and some volumes belong to the user who mounted them.
    """
    with contextlib.suppress(OSError):
        mode = stat.S_IMODE(path.lstat().st_mode)
        if mode & ONLY_OWNER and not path.is_symlink():
            path.chmod(mode & ~ONLY_OWNER)


def _inside(path: Path) -> Iterator[Path]:
    yield path
    if path.is_symlink():
        return
    for folder, folders, files in os.walk(path):
        yield from (Path(folder, name) for name in (*folders, *files))
