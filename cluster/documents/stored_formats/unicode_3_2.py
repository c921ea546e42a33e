"""The methods of `str` before `UNICODE_14`, which know only the characters of Unicode 3.2."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final
from unicodedata import ucd_3_2_0

from cluster.documents.stored_formats.rules import PORTABILITY

_UNKNOWN: Final = "\ufffd"
_RECLASSIFIED: Final = {
    "isidentifier": dict.fromkeys(map(ord, "\u200c\u200d\u30fb\uff65"), "0"),
    "isnumeric": dict.fromkeys(map(ord, "\u4e24\u4eac\u4fe9\u5006\u62d0\u6d1e\u7695\u79ed\u920e\u94a9"), "0"),
}
"""For each method, maps the characters that only some Python versions accept to one that all versions accept."""
_WITHOUT_CAPITALS: Final = str.maketrans("\ua7dc\ua7cb", "\u019b\u0264")
"""A translation table that undoes the upper-case mappings that Unicode 16 added for two old letters."""


def as_in_unicode_3_2(text: str, method: str, semantics: int) -> tuple[str, Callable[[str], str]]:
    """Mask the characters that are not in Unicode 3.2. Returns the masked text and a function that restores them in order."""
    known = "".join(letter if ucd_3_2_0.category(letter) != "Cn" else _UNKNOWN for letter in text)
    unknown = iter([letter for letter, sign in zip(text, known, strict=True) if sign == _UNKNOWN])
    if method in _RECLASSIFIED and semantics >= PORTABILITY:
        known = known.translate(_RECLASSIFIED[method])

    def restore(changed: str) -> str:
        if method:
            changed = changed.translate(_WITHOUT_CAPITALS)
        if _UNKNOWN not in changed:
            return changed
        return "".join(next(unknown, letter) if letter == _UNKNOWN else letter for letter in changed)

    return known, restore
