"""Selects the files of a project: those of its author, unlike those that editors and tools create.

Up to edition 0.4, `static/` is filtered like source code, so a directory such as `static/tests` may hold what must not be
served. From edition 0.5 on, it is deployed. Code without a pin may have been written for either. It gets `.well-known`, which
exists to be served, and the `build` and `dist` directories that it refers to, without which it could never have worked.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final

from cluster.documents.edition_rules import ALL_SERVABLE_FILES
from cluster.documents.http.hashed_names import VITE_MANIFEST, hashed_paths
from cluster.documents.http.static_files import IMMUTABLE_FILE, STATIC, WELL_KNOWN, is_static

IGNORED_DIRECTORIES: Final = frozenset({"__pycache__", "tests", "build", "dist", "node_modules"})
"""Project directories that contain no document code."""
_INSTALLED: Final = ("__pycache__", "node_modules")
_ENVIRONMENT: Final = "pyvenv.cfg"
"""The file that marks a directory as a virtual environment."""
_OUTPUT: Final = ("build", "dist")
_PAGE_CODE: Final = (".html", ".htm", ".css", ".js", ".mjs")
_REFERENCE: Final = re.compile(r"""["'`(=]([^\s"'`()=<>?#]+)""")
"""Matches a path in a string, an attribute or `url()`, without its query or fragment."""

Listing = dict[str, Path]
"""Files on disk, by their paths in a bundle."""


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


def in_every_edition(listed: Listing) -> Listing:
    """Select the files that all editions deploy."""
    return {path: file for path, file in listed.items() if not _barriers(path)}


def with_site(
    bundled: Mapping[str, bytes], listed: Listing, pin: int | None, read: Callable[[Listing], dict[str, bytes]]
) -> dict[str, bytes]:
    """Return the files of a bundle with the listed files that its edition adds, and with the list of immutable files.

    pin: the format that the code pins, if any.
    read: returns the contents of files. It gets no file that is left out, because that may be too large.
    """
    files = dict(bundled)
    if pin is not None and pin < ALL_SERVABLE_FILES:
        return files
    rest = {path: file for path, file in listed.items() if _barriers(path)}
    while wanted := _select_needed(rest, files) if pin is None else rest:
        files |= read(wanted)
        rest = {path: file for path, file in rest.items() if path not in wanted}
    if immutable := sorted(files.keys() & _hashed_paths(listed)):
        files[IMMUTABLE_FILE] = "\n".join(immutable).encode()
    return files


def _barriers(path: str) -> set[PurePosixPath]:
    """Return the parts of a path that edition 0.4 leaves out, each with its parents. A package may have any name."""
    file = PurePosixPath(path)
    return {entry for entry in (file, *file.parents[:-2]) if len(entry.parts) > 1 and not is_authors(entry.name)}


def _select_needed(rest: Listing, files: Mapping[str, bytes]) -> Listing:
    """Select the files that code without a pin gets, given those that it already has."""
    if not rest:
        return {}
    named = {name for path, content in files.items() for name in _references(path, content)}
    used = {barrier for path in rest if _in_site(path) in named for barrier in _barriers(path) if barrier.name in _OUTPUT}
    return {
        path: file
        for path, file in rest.items()
        if all(barrier in used or barrier.name == WELL_KNOWN for barrier in _barriers(path))
    }


def _references(path: str, content: bytes) -> Iterator[str]:
    """Yield the paths under `static/` that a file may refer to, from its own directory or from the root of the site."""
    if not path.endswith(_PAGE_CODE if is_static(path) else (".py", ".json")):
        return
    for found in set(_REFERENCE.findall(content.decode(errors="replace"))):
        if "/" in found and "//" not in found:
            name = found + "index.html" * found.endswith("/")
            yield posixpath.normpath(name.rpartition(f"{STATIC}/")[2].lstrip("/"))
            if is_static(path):
                yield posixpath.normpath(posixpath.join(posixpath.dirname(_in_site(path)), name))


def _in_site(path: str) -> str:
    return path.split("/", 2)[2]


def _hashed_paths(listed: Listing) -> Iterator[str]:
    """Yield the bundle paths that have a hash according to the manifests under `static/`, which are not deployed themselves."""
    folders = {
        prefix: folder
        for path, file in listed.items()
        if is_static(path)
        for prefix, folder in zip(PurePosixPath(path).parents[:-2], file.parents, strict=False)
    }
    for prefix, folder in folders.items():
        if (manifest := folder / VITE_MANIFEST).is_file():
            yield from (str(prefix / path) for path in hashed_paths(manifest.read_bytes()))
