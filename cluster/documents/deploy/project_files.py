"""Distinguishes an author's project files from the files that editors and tools create."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

IGNORED_DIRECTORIES: Final = frozenset({"__pycache__", "tests", "build", "dist", "node_modules"})
"""Project directories that contain no document code."""
_ENVIRONMENT: Final = "pyvenv.cfg"
"""The file that marks a directory as a virtual environment."""


def is_authors(name: str) -> bool:
    """Whether a file or directory name belongs to the project, unlike an editor's backup `game.py~` or autosave `#game.py#`."""
    return not (name.startswith(".") or name.endswith("~") or name[0] == name[-1] == "#" or name in IGNORED_DIRECTORIES)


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
