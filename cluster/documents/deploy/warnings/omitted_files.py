"""Reports the files under a project's `static/` directory that its bundle lacks.

The directory is compared with the finished bundle, so the report does not depend on which rule or build step omitted a file.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Set
from pathlib import Path
from typing import Final

from cluster.documents.deploy.bundle import Bundle, document_path
from cluster.documents.deploy.project import source_in_typescript
from cluster.documents.deploy.warnings.notices import Harmless, Notice
from cluster.documents.http.hashed_names import VITE_MANIFEST
from cluster.documents.http.static_files import STATIC, is_static

_COMPILED: Final = re.compile(r"\.tsx?\Z|\Atsconfig.*\.json\Z", re.IGNORECASE)
"""The sources of a TypeScript project's page. Its build replaces them with scripts."""


def omission_warnings(path: Path, bundle: Bundle) -> list[Notice]:
    """Return a warning for each static file or directory that is missing from the bundle that was made from `path`."""
    document = document_path(path)
    is_built = bool(bundle.manifest) and source_in_typescript(document.parent.parent) is not None
    if bundle.manifest:
        folder = (document.parent.parent if is_built else document.parent) / STATIC
    elif document.is_dir():
        folder = document / STATIC
    else:
        return []  # a single Python file has no static files

    files = {folder / name.split("/", 2)[2] for name, _ in bundle.files if is_static(name)}
    folders = {parent for file in files for parent in file.parents}

    return [
        Notice(Harmless.OMITTED_FILE, f'{omitted} is not deployed (see "Static files" in docs/authoring/web.md)')
        for omitted in _find_omitted(folder, files, folders, is_built=is_built)
        if omitted.name != VITE_MANIFEST.parent.name  # it is an input of the deployment
    ]


def _find_omitted(entry: Path, files: Set[Path], folders: Set[Path], *, is_built: bool) -> Iterator[Path]:
    """Yield what the bundle lacks at or below an entry.

    A directory of which it has nothing stands for its contents.
    """
    if entry.is_symlink() and entry not in files and entry not in folders:
        yield entry
    elif entry.is_dir():
        below = (each for child in sorted(entry.glob("*")) for each in _find_omitted(child, files, folders, is_built=is_built))
        if entry in folders:
            yield from below
        elif any(below):
            yield entry
    elif entry.exists() and entry not in files and not (is_built and _COMPILED.search(entry.name)):
        yield entry
