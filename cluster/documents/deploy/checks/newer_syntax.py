"""Detects source that the running interpreter accepts but Python 3.11 would reject."""

from __future__ import annotations

import io
import re
import sys
import tokenize
import unicodedata
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from cluster.documents.portable.unicode_versions import JOINERS, has_newer
from cluster.documents.stored_formats.rules import PORTABILITY

_NAMED_ESCAPE: Final = re.compile(r"\\(?:N\{([^}]*)\}|.)", re.DOTALL)


def newer_syntax(source: bytes, semantics: int) -> Iterator[tuple[int, str, str]]:
    """Yield (line, reason, replacement) for each finding."""
    if line := newer_f_string(source):
        reason = "this f-string is not valid in Python 3.11"
        yield line, reason, "use different quotes inside it, and no backslash or comment"
    if semantics >= PORTABILITY and (not source.isascii() or b"\\N{" in source):
        yield from _newer_characters(source)


def newer_f_string(source: bytes) -> int:
    """Return the line of an f-string that needs Python 3.12 (PEP 701), or 0. Older versions reject it while parsing."""
    if sys.version_info < (3, 12):
        return 0

    enclosing: list[str] = []
    for token in tokenize.tokenize(io.BytesIO(source).readline):
        kind = tokenize.tok_name[token.type]
        if kind == "FSTRING_END":
            enclosing.pop()
        elif enclosing and kind != "FSTRING_MIDDLE":
            quote = enclosing[-1]
            ends_it = quote in token.string if kind in ("STRING", "FSTRING_START") else kind == "NL" and len(quote) == 1
            if ends_it or "\\" in token.string or kind == "COMMENT":
                return token.start[0]
        if kind == "FSTRING_START":
            enclosing.append(token.string.lstrip("fFrRbBuU"))
    return 0


def _newer_characters(source: bytes) -> Iterator[tuple[int, str, str]]:
    raw: list[bool] = []  # whether each open f-string is raw
    for token in tokenize.tokenize(io.BytesIO(source).readline):
        kind = tokenize.tok_name[token.type]
        text = token.string
        if kind == "NAME" and (has_newer(text) or not set(JOINERS).isdisjoint(text)):
            yield token.start[0], f"the name {text} has a character that is newer than Unicode 14", "choose another name"
        elif kind == "FSTRING_START":
            raw.append("r" in text.lower())
        elif kind == "FSTRING_END":
            raw.pop()
        elif (kind == "STRING" and text[0] in "\"'uU") or (kind == "FSTRING_MIDDLE" and not raw[-1]):
            for name in filter(None, _NAMED_ESCAPE.findall(text)):
                with suppress(KeyError):
                    if has_newer(character := unicodedata.lookup(name)):
                        yield token.start[0], f"{name} is newer than Unicode 14", f"write {ascii(character)[1:-1]}"
