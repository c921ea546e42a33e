"""Splits text into the words that a search compares.

Leaders apply this to both documents and queries, so clients need no implementation of their own. The result is the same on
every supported Python: characters newer than Unicode 14 are separators, and Unicode never changes the decomposition, case
folding or combining class of an assigned character.
"""

from __future__ import annotations

import re
from typing import Final
from unicodedata import category, combining, normalize

from cluster.documents.portable.unicode_versions import without_newer

_ASCII: Final = {code: chr(code).lower() if chr(code).isalnum() else " " for code in range(128)}
_BASE_LETTERS: Final = {"æ": "ae", "đ": "d", "ħ": "h", "\u0131": "i", "ł": "l", "ø": "o", "œ": "oe"}
"""Letters that Unicode does not decompose."""
_ACCENT_CLASSES: Final = frozenset([*range(1, 8), *range(10, 37), *range(200, 256)])
"""The combining classes of accents and optional vowel points. Other marks, such as Thai vowels, distinguish words."""
_SEPARATORS: Final = re.compile("[\0\ufdfa\ufdfb]")
"""NUL, and two ligatures that would expand to whole phrases."""
_INVISIBLE: Final = re.compile("[\xad\u200c\u200d\u2060\ufe00-\ufe0f]")
_IDEOGRAPH: Final = re.compile("([\u3400-\u9fff\U00020000-\U0003ffff])")


def words(text: str) -> list[str]:
    """Return the words of a text in order, without case and accents: `words("Café-Bar")` is `["cafe", "bar"]`.

    A word is a run of letters and digits, or a single Chinese character.
    """
    if text.isascii():
        return text.translate(_ASCII).split()
    # Normalization sorts adjacent marks in quadratic time, so a NUL keeps the characters apart.
    separated = "\0".join(_SEPARATORS.sub(" ", without_newer(text)))
    folded = _INVISIBLE.sub("", normalize("NFKD", normalize("NFKD", separated).casefold()).replace("\0", ""))
    plain = folded.translate({ord(each): _plain(each) for each in set(folded)})
    return " ".join(_IDEOGRAPH.split(plain)).split()


def _plain(character: str) -> str:
    if combining(character) in _ACCENT_CLASSES:
        return ""
    return _BASE_LETTERS.get(character, character) if category(character)[0] in "LMN" else " "
