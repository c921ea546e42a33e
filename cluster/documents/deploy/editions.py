"""Editions, the names by which authors know runtime versions, and the pins that select one.

An edition is named after the release that introduced it. A project pins it in one of three places:

    # moot: edition = "0.8"          a comment in the document's Python file
    edition = "0.8"                  under [tool.moot] in pyproject.toml
    "edition": "0.8"                 under "moot" in package.json

The pin nearest to the document's code applies.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from cluster.documents.deploy.project import nearest_with
from cluster.documents.edition_rules import UNPINNED_RULES
from cluster.documents.meter import SEMANTICS
from cluster.errors import InvalidBundle
from cluster.foundation.text_files import toml_of

EDITIONS: Final = {1: "0.1", 2: "0.2", 3: "0.3", 4: "0.4", 5: "0.5", 6: "0.6", 7: "0.7", 8: "0.8"}
"""The name of each runtime version."""
NEWEST: Final = EDITIONS[SEMANTICS]
UNPINNED: Final = 5
"""The last edition that code gets without a pin. It never changes, so that such code behaves the same in every release."""
UNPINNED_FORMAT: Final = UNPINNED_RULES
"""The format of unpinned code in edition 0.5. A later one would exclude more nodes, and change nothing."""

_COMMENT: Final = re.compile(rb"(?:^|\r)#[ \t]*moot:[ \t]*edition\b([^\r\n]*)", re.MULTILINE)


def format_named(edition: object, where: object) -> int:
    """Return the bundle format of an edition. Raises InvalidBundle, which names `where` as the source of the value."""
    for format, name in EDITIONS.items():
        if edition == name:
            return format
    known = ", ".join(f'"{name}"' for name in EDITIONS.values())
    advice = "; a later edition needs a later release of Moot" if isinstance(edition, str) else ", in quotes"
    raise InvalidBundle(f"{where}: the edition must be one of {known}{advice}: found {edition!r}", findings=1, first="edition")


def pin_in_source(source: bytes, where: object) -> int | None:
    """Return the format that a comment in a Python file pins. Raises InvalidBundle if the comment is malformed."""
    found = _COMMENT.search(source)
    if found is None:
        return None
    try:
        return format_named(toml_of(b"edition" + found[1])["edition"], where)
    except (ValueError, LookupError):
        raise InvalidBundle(f'{where}: write the pin as: # moot: edition = "{NEWEST}"', findings=1, first="edition") from None


def pin_of_project(code: Path) -> int | None:
    """Return the format that the nearest project around a file or package pins. Raises InvalidBundle."""
    found = nearest_with("edition", code)
    return None if found is None else format_named(found.members["edition"], found.file)


def how_to_pin(format: int, *, is_typescript: bool) -> str:
    """Return the instruction that pins an edition, with the line to add."""
    name = EDITIONS[format]
    if is_typescript:
        return f'add `"edition": "{name}"` under "moot" in package.json'
    return f'add `edition = "{name}"` under [tool.moot] in pyproject.toml, or `# moot: edition = "{name}"` to a single file'
