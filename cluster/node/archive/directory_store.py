"""The store of an archive that is a local or mounted directory. It needs only the standard library.

Files are published with hard links, which SMB, FAT and many FUSE file systems do not support. On those, a lock file
next to the object grants the right to create it. The names of lock files and drafts end with `#` and a number, and are
never listed.

Invariant: a file appears complete under its name, even after a power loss, and never replaces another file.
"""

from __future__ import annotations

import errno
import os
import re
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from typing import Final

from cluster.foundation.durable_files import sync_file

NO_LINKS: Final = frozenset((errno.EPERM, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS))
"""The error codes of file systems that do not support hard links."""
DRAFTS_KEPT_S: Final = 600.0
_DRAFT: Final = "draft#"
_UNLISTED: Final = re.compile(r"#[0-9]+\Z")


class DirectoryStore:
    """Reads, lists and deletes the files below a directory, with the interface of an obstore store. Methods raise OSError."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def get(self, path: str) -> SimpleNamespace:
        """Return a result whose `bytes()` reads the object."""
        return SimpleNamespace(bytes=self._file(path).read_bytes)

    def get_range(self, path: str, start: int, length: int) -> bytes:
        """Read a part of an object."""
        with self._file(path).open("rb") as file:
            file.seek(start)
            return file.read(length)

    def list(self, folder: str, chunk_size: int) -> Iterator[Sequence[dict[str, str]]]:
        """Yield all objects below a directory in pages, in no particular order."""
        paths = self._walk(folder)
        while page := [{"path": path} for path in islice(paths, chunk_size)]:
            yield page

    def sizes(self, folder: str) -> Iterator[tuple[str, int]]:
        """Yield all objects below a directory with their sizes. `list` omits those, because each costs a system call."""
        for path in self._walk(folder):
            with suppress(FileNotFoundError):  # it has just expired
                yield path, self._file(path).stat().st_size

    def list_with_delimiter(self, folder: str) -> dict[str, Sequence[str]]:
        """Return the subdirectories of a directory."""
        return {"common_prefixes": [path for path, entry in self._entries(folder) if entry.is_dir()]}

    def delete(self, path: str) -> None:
        """Delete an object, and the directories that this leaves empty."""
        file = self._file(path)
        file.unlink()
        with suppress(OSError):  # the directory is not empty
            for folder in file.relative_to(self._root).parents[:-1]:
                (self._root / folder).rmdir()

    def _walk(self, folder: str) -> Iterator[str]:
        for path, entry in self._entries(folder):
            if entry.is_dir():
                yield from self._walk(path)
            elif entry.is_file() and not _UNLISTED.search(path):
                yield path

    def _entries(self, folder: str) -> Iterator[tuple[str, os.DirEntry[str]]]:
        """Yield a directory's entries with their paths. A missing directory is empty, but an unreadable one is an error."""
        with suppress(FileNotFoundError), os.scandir(self._file(folder)) as entries:
            for entry in entries:
                yield f"{folder.rstrip('/')}/{entry.name}".lstrip("/"), entry

    def _file(self, path: str) -> Path:
        parts = path.split("/")
        if ".." in parts or "\0" in path:
            raise OSError(f"{path!r} is not a valid object name")
        return self._root.joinpath(*parts)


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
            sync_file(file.fileno())  # otherwise a power loss could keep the name but lose the contents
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
