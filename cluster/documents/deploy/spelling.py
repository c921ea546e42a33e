"""Findings as an author in TypeScript spells them. The checks are those of all documents, and speak of Python."""

from __future__ import annotations

import re
from typing import Final

_TYPESCRIPT: Final = (".ts", ".mts", ".tsx", ".js", ".mjs")
_ADVICE: Final = (
    (r'\bwas=("\w+")', r".was(\1)"),
    (r"\bversion=(\d+)", r"`version: \1` in document()"),
    (r"write a hook: @on\.upgrade\(since=(\d+)\)", r"write an upgrade(\1, { before, run })"),
    (r"set it in upgrades-(\d+)", r"name it in `before` of upgrade(\1), and set it there"),
    (r"an @on\.construct handler", "a construct() that sets it"),
    (r"give it a default", "give it a .default()"),
    (r"use tuple\[T, \.\.\.\] instead of a list, or a Table", "use a list or a table"),
    (r"\bchannel (?=\w+ is gone)", "message "),
    (r"\bforce=True", "{ force: true }"),
)
_TYPES: Final = {
    "Blob": "blob",
    "Decimal": "decimal",
    "Literal": "literal",
    "OrderedSet": "set",
    "Principal": "principal",
    "Table": "table",
    "Tally": "tally",
    "Text": "text",
    "UUID": "uuid",
    "timedelta": "duration",
}
_NAME: Final = re.compile(rf"""(?<![\w.'"])({"|".join(_TYPES)})\b(?!\.\w)""")
_INNERMOST: Final = re.compile(r"(\w+)\[([^\[\]]*)\]")


def spelt_for(file: str, text: str) -> str:
    """A text about the code in a file, in the language of that file."""
    if not file.endswith(_TYPESCRIPT):
        return text
    for python, typescript in _ADVICE:
        text = re.sub(python, typescript, text)
    return _with_types(_NAME.sub(lambda found: _TYPES[found[0]], text))


def _with_types(text: str) -> str:
    """`list[str | None]` becomes `list(maybe(str))`."""
    while (end := text.find(" | None")) >= 0:
        begin = _begin_of_type(text, end)
        text = f"{text[:begin]}maybe[{text[begin:end]}]{text[end:].removeprefix(' | None')}"
    count = 1
    while count:
        text, count = _INNERMOST.subn(r"\1(\2)", text)
    return text


def _begin_of_type(text: str, end: int) -> int:
    depth = 0
    for at in range(end - 1, -1, -1):
        if not depth and not re.match(r"[\w\]]", text[at]):
            return at + 1
        depth += (text[at] == "]") - (text[at] == "[")
    return 0
