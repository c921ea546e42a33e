"""Reports the files under a project's `static/` directory that its bundle lacks.

The directory is compared with the finished bundle, so the report does not depend on which rule or build step omitted a file.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Set
from pathlib import Path
from typing import Final

from cluster.documents.deploy.bundle import Bundle, document_path
from cluster.documents.deploy.editions import how_to_pin
from cluster.documents.deploy.project import source_in_typescript
from cluster.documents.deploy.project_files import is_authors, is_servable
from cluster.documents.edition_rules import ALL_SERVABLE_FILES
from cluster.documents.http.hashed_names import VITE_MANIFEST
from cluster.documents.http.static_files import STATIC, is_static

_COMPILED: Final = re.compile(r"\.tsx?\Z|\Atsconfig.*\.json\Z", re.IGNORECASE)
"""The sources of a TypeScript project's page. Its build replaces them with scripts."""


def omission_warnings(path: Path, bundle: Bundle, *, edition_only: bool = False) -> list[str]:
    """Return a warning for each static file or directory that is missing from the bundle that was made from `path`.

    edition_only: whether to report only what a pin would add.
    """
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
    is_whole = bundle.is_pinned and bundle.format >= ALL_SERVABLE_FILES
    may_add = not is_whole and bool(files or not bundle.manifest)  # a manifest without a page has no static files
    advice = f". To deploy it, {how_to_pin(ALL_SERVABLE_FILES, is_typescript=is_built)}"

    return [
        f'{omitted} is not deployed (see "Static files" in docs/authoring/web.md)' + advice * (may_add and _needs_pin(omitted))
        for omitted in _find_omitted(folder, files, folders, is_built=is_built)
        if omitted.name != VITE_MANIFEST.parent.name  # it is an input of the deployment
        if not edition_only or (may_add and _needs_pin(omitted))
    ]


def unpinned_omissions(module: Path, bundle: Bundle) -> list[str]:
    """Return the warnings about what a bundle lacks for want of a pin. `module` is its top module's path, without a suffix."""
    if bundle.is_pinned or not (bundle.manifest or f"{module.name}/__init__.py" in dict(bundle.files)):
        return []
    return omission_warnings(module.with_name(bundle.manifest or module.name), bundle, edition_only=True)


def _needs_pin(entry: Path) -> bool:
    """Whether only the edition keeps an entry out of the bundle."""
    return is_servable(entry.name) and not is_authors(entry.name) and not entry.is_symlink()


def _find_omitted(entry: Path, files: Set[Path], folders: Set[Path], *, is_built: bool) -> Iterator[Path]:
    """Yield what the bundle lacks at or below an entry.

    A directory of which it has nothing stands for its contents, unless that would hide an entry that needs a pin.
    """
    if entry.is_symlink() and entry not in files and entry not in folders:
        yield entry
    elif entry.is_dir():
        below = (each for child in sorted(entry.glob("*")) for each in _find_omitted(child, files, folders, is_built=is_built))
        if entry in folders or is_authors(entry.name):
            omitted = list(below)
            if entry in folders or not omitted or any(map(_needs_pin, omitted)):
                yield from omitted
            else:
                yield entry
        elif any(below):
            yield entry
    elif entry.exists() and entry not in files and not (is_built and _COMPILED.search(entry.name)):
        yield entry
