"""Substitutes a placeholder for a page that is not built yet, so that tests, workers and `moot dev` need no build."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from cluster.documents.deploy.bundle import Bundle, document_path, from_path
from cluster.documents.deploy.project import enclosing, has_build_script
from cluster.documents.http.static_files import is_static
from cluster.documents.source import parsed

PLACEHOLDER: Final = b"<!doctype html>\n<p>This page is not built yet: npm run build</p>\n"


def local_bundle(path: Path, *, entry: str = "") -> Bundle:
    """Like `from_path`, with placeholders if the package has no page yet and its project has a script that builds them."""
    bundle = from_path(path, entry=entry)
    package = document_path(path)
    files = dict(bundle.files)
    if not package.is_dir() or any(is_static(name) and name.endswith(".html") for name in files):
        return bundle
    pages = {f"{package.name}/{page}": PLACEHOLDER for page in _declared_pages(bundle)}
    if not pages or not any(map(has_build_script, enclosing(package))):
        return bundle
    return replace(bundle, files=tuple(sorted((pages | files).items())))


def _declared_pages(bundle: Bundle) -> Iterator[str]:
    """Yield the option `page` of each class. It is read from the source, because the code does not load without the file."""
    for _, _, source in bundle.modules():
        if b"page" not in source:
            continue
        with suppress(SyntaxError, ValueError, RecursionError, MemoryError):  # the loader reports these
            for statement in parsed(source).body:
                if not isinstance(statement, ast.ClassDef):
                    continue
                for option in statement.keywords:
                    match option:
                        case ast.keyword(arg="page", value=ast.Constant(value=str(page))) if page:
                            yield page
