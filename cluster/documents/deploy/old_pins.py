"""Rejects source that pins the rules of an earlier release, because it would silently get other rules than it asks for.

The pin that the guides of release 0.8 teach has no effect, in any of its places:

    # moot: edition = "0.8"          a comment in a Python file
    edition = "0.8"                  under [tool.moot] in pyproject.toml
    "edition": "0.8"                 under "moot" in package.json
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path, PurePath
from typing import Final

from cluster.documents.deploy.project import PACKAGE_JSON, PIN, PYPROJECT, enclosing, members_in, mentions
from cluster.documents.http.static_files import is_static
from cluster.documents.source import utf8_source
from cluster.errors import InvalidBundle
from cluster.foundation.text_files import text_of, toml_of

_ACCEPTED: Final = "0.8"
_COMMENT: Final = re.compile(rb"#[ \t]*moot:[ \t]*(edition\b.*)")
_FINDING: Final = (
    "pin: all code gets the same rules, so a pin cannot select others; "
    'delete it, follow "Upgrading to 0.9" in the changelog, run your tests, and check the deployment with --check'
)


def check_pins(files: Mapping[str, bytes], code: Path | None = None) -> None:
    """Raise InvalidBundle with each file that has another pin than the accepted one.

    files: the author's files, by their paths in the bundle.
    code: their file or directory, if they are on this machine. The project files around it are checked too.
    """
    descriptions = _descriptions_among(files) if code is None else _descriptions_around(code)
    lines = {file: _line_in_description(Path(file), content) for file, content in descriptions}
    lines |= {path: _line_in_source(files[path]) for path in files if path.endswith(".py") and not is_static(path)}
    if found := [f"{file}:{line}: {_FINDING}" for file, line in sorted(lines.items()) if line]:
        raise InvalidBundle("\n".join(found), findings=len(found), first="pin")


def _line_in_source(source: bytes) -> int:
    """Return the line of the first pin to reject, or 0."""
    for number, line in enumerate(utf8_source(source).splitlines(), 1):
        comment = _COMMENT.match(line)
        if comment is not None and not _is_accepted(comment[1]):
            return number
    return 0


def _is_accepted(assignment: bytes) -> bool:
    try:
        return toml_of(assignment).get(PIN) == _ACCEPTED
    except (ValueError, RecursionError):
        return False


def _descriptions_among(files: Mapping[str, bytes]) -> Iterator[tuple[str, bytes]]:
    for path, content in files.items():
        if PurePath(path).name in (PYPROJECT, PACKAGE_JSON) and not is_static(path):
            yield path, content


def _descriptions_around(code: Path) -> Iterator[tuple[str, bytes]]:
    for folder in enclosing(code):
        for file in (folder / PYPROJECT, folder / PACKAGE_JSON):
            with suppress(OSError):
                yield str(file), file.read_bytes()


def _line_in_description(file: Path, content: bytes) -> int:
    """Return the line of a pin to reject, or 0. Raises InvalidBundle if a file that may have one cannot be parsed."""
    if not mentions(content, "moot", PIN) or members_in(file, content).get(PIN) in (None, _ACCEPTED):
        return 0

    text = text_of(content)

    def has_pin_before(end: int) -> bool:
        renamed = text[:end].replace(PIN, f"{PIN}_") + text[end:]
        with suppress(InvalidBundle):
            return PIN not in members_in(file, renamed.encode())
        return False

    # The parsers report no positions, and other tables may have the same key. The pin is where renaming it removes it.
    ends = [found.end() for found in re.finditer(PIN, text)]
    first = bisect_left(ends, True, key=has_pin_before)
    return len(text[: ends[first]].encode().splitlines()) if first < len(ends) else 1
