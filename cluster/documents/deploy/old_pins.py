"""Rejects the edition pins of releases before 0.8. The pin that the guides of 0.8 teach has no effect."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from cluster.documents.deploy.project import nearest_with
from cluster.errors import InvalidBundle

EDITIONS: Final = {format: f"0.{format}" for format in range(1, 9)}
"""The release that introduced each bundle format."""
NEWEST: Final = "0.8"

_COMMENT: Final = re.compile(rb"""(?:^|\r)#[ \t]*moot:[ \t]*edition\b[ \t="']*([^\s"']*)""", re.MULTILINE)


def check_comment(source: bytes, where: object) -> bool:
    """Return whether a Python file has a pin. Raises InvalidBundle if it is an earlier one."""
    found = _COMMENT.search(source)
    if found is not None:
        line = source.count(b"\n", 0, found.start()) + 1
        _check(found[1].decode(errors="replace"), f"{where}:{line}")
    return found is not None


def check_project(code: Path) -> None:
    """Raise InvalidBundle if the nearest project around a file or package has an earlier pin."""
    if found := nearest_with("edition", code):
        _check(str(found.members["edition"]), found.file)


def _check(edition: str, where: object) -> None:
    if edition != NEWEST:
        raise InvalidBundle(
            f"{where}: edition: Moot no longer has editions, so this code cannot keep the rules of {edition}. Delete the pin. "
            'Then read "Upgrading to 0.9" in the changelog, and run your tests and `moot deploy --check`',
            findings=1,
            first="edition",
        )
