"""Tells the files of an author from what editors and tools keep between them."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

IGNORED_DIRECTORIES: Final = frozenset({"__pycache__", "tests", "build", "dist", "node_modules"})
"""Directories of a project that have none of the document's code."""
_ENVIRONMENT: Final = "pyvenv.cfg"
"""The file that makes a folder a virtual environment."""


def is_authors(name: str) -> bool:
    """Whether a file or folder belongs to a project by its name. Editors keep old text in `game.py~`, and unsaved text in
    `#game.py#`.
    """
    return not (name.startswith(".") or name.endswith("~") or name[0] == name[-1] == "#" or name in IGNORED_DIRECTORIES)


def saved_files(root: Path, suffixes: str | tuple[str, ...] = "", *, below: bool = True) -> dict[Path, int]:
    """When the author's files in a folder were saved, in nanoseconds. below: also in the folders there."""
    found = {}
    for folder, folders, names in os.walk(root):
        if below and _ENVIRONMENT in names:
            folders.clear()
            continue
        folders[:] = filter(is_authors, folders) if below else ()
        for file in [Path(folder, name) for name in names if name.endswith(suffixes) and is_authors(name)]:
            with suppress(OSError):  # an editor replaces it just now, or it is a link that leads nowhere
                found[file] = file.stat().st_mtime_ns
    return found
