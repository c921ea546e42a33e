"""Rebuilds the bundles that any release may have made from a document's source, so that lost code can be found by its hash.

A bundle that has another release's copy of a base class, or other time zone rules, is not among them.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from cluster.documents.deploy.bundle import FORMAT, FORMAT_MIN, MARKER, Bundle, document_and_class, own_files, pack
from cluster.documents.deploy.project import PIN, nearest_with, split_class
from cluster.documents.http.static_files import IMMUTABLE_FILE, WELL_KNOWN
from cluster.documents.typescript.building import is_typescript, run_build, script_command
from cluster.documents.typescript.installed import nearest_package
from cluster.errors import InvalidBundle, TooLarge

_LAST_PIN: Final = "0.8"
"""Without this argument, the script of moot-client 0.8.0 builds with the rules of 0.4. Later scripts ignore it."""
_OMISSIONS: Final = (
    (),
    ("tests",),
    ("tests", "build"),
    ("tests", "dist"),
    ("tests", "build", "dist"),
    ("tests", "build", "dist", WELL_KNOWN),
)
"""The names under `static/` that releases have left out, depending on the pin and on what the pages refer to."""


def file_selections(path: Path) -> list[Bundle]:
    """Return a bundle for each set of files that the source may have given, whatever it pins. Raises like `from_path`."""
    found: dict[Bundle, None] = {}
    errors: list[InvalidBundle | TooLarge] = []
    for command in _build_commands(path):
        try:
            if command:
                run_build(command)
            found |= dict.fromkeys(_packed(path))
        except (InvalidBundle, TooLarge) as error:
            errors.append(error)
    if not found:
        raise errors[0]
    return list(found)


def in_every_format(bundle: Bundle) -> Iterator[Bundle]:
    """Yield the same files in each format, with and without a marker, the newest first."""
    for format in range(FORMAT, FORMAT_MIN - 1, -1):
        for marker in dict.fromkeys((f"0.{format}".encode(), MARKER, None)):
            yield replace(bundle, format=format, marker=marker)


def _build_commands(path: Path) -> list[list[str]]:
    """Return the commands that may have built a project. The current one is last, because its output stays."""
    if not is_typescript(path):
        return [[]]
    path, _ = split_class(path)
    command = script_command(path, nearest_package(path))
    description = nearest_with(PIN, path)
    pin = [] if description is None else [str(description.members[PIN])]
    return [[*command, *pin], [*command, _LAST_PIN]]


def _packed(path: Path) -> Iterator[Bundle]:
    document, cls = document_and_class(path)
    for omitted in _OMISSIONS:
        try:
            bundle = pack(document, cls, own_files(document, omitted))
            bundle.encode()
        except TooLarge:
            if omitted == _OMISSIONS[-1]:
                raise
            continue  # a file that was left out may have any size
        yield bundle
        yield replace(bundle, files=tuple(file for file in bundle.files if file[0] != IMMUTABLE_FILE))
