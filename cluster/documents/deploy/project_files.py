"""Distinguishes an author's project files from the files that editors and tools create."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from cluster.documents.http.static_files import WELL_KNOWN

IGNORED_DIRECTORIES: Final = frozenset({"__pycache__", "tests", "build", "dist", "node_modules"})
"""Project directories that contain no document code."""
_INSTALLED: Final = ("__pycache__", "node_modules")
_ENVIRONMENT: Final = "pyvenv.cfg"
"""The file that marks a directory as a virtual environment."""


def is_authors(name: str) -> bool:
    """Whether a file or directory name belongs to the project, unlike an editor's backup `game.py~` or autosave `#game.py#`."""
    return not (_is_private(name) or name in IGNORED_DIRECTORIES)


def is_servable(name: str) -> bool:
    """Like `is_authors`, for a name under `static/`. Hidden names stay out, because files such as `.env` hold secrets."""
    return name == WELL_KNOWN or not (_is_private(name) or name in _INSTALLED)


def _is_private(name: str) -> bool:
    return name.startswith(".") or name.endswith("~") or name[0] == name[-1] == "#"


def saved_files(root: Path, suffixes: str | tuple[str, ...] = "", *, below: bool = True) -> dict[Path, int]:
    """Return the modification times of the author's files in a directory, in nanoseconds. `below` includes subdirectories."""
    found = {}
    for folder, folders, names in os.walk(root):
        if below and _ENVIRONMENT in names:
            folders.clear()
            continue
        folders[:] = filter(is_authors, folders) if below else ()
        for file in [Path(folder, name) for name in names if name.lower().endswith(suffixes) and is_authors(name)]:
            with suppress(OSError):  # an editor is replacing the file, or it is a dangling link
                found[file] = file.stat().st_mtime_ns
    return found
