"""The differences between Unicode 14, which Python 3.11 uses, and the Unicode versions of later supported Pythons.

They affect the methods of `str`, and how the interpreter itself parses names, escapes and digits.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

_ADDED: Final = """
897 CF3 ECE 1B4E-1B4F 1B7F 1C89-1C8A 2427-2429 2FFC-2FFF 31E4-31E5 31EF A7CB-A7CD A7DA-A7DC 105C0-105F3 10D40-10D65
10D69-10D85 10D8E-10D8F 10EC2-10EC4 10EFC-10EFF 1123F-11241 11380-11389 1138B 1138E 11390-113B5 113B7-113C0 113C2 113C5
113C7-113CA 113CC-113D5 113D7-113D8 113E1-113E2 116D0-116E3 11B00-11B09 11BC0-11BE1 11BF0-11BF9 11F00-11F10 11F12-11F3A
11F3E-11F5A 1342F 13439-13455 13460-143FA 16100-16139 16D40-16D79 18CFF 1B132 1B155 1CC00-1CCF9 1CD00-1CEB3 1D2C0-1D2D3
1DF25-1DF2A 1E030-1E06D 1E08F 1E4D0-1E4F9 1E5D0-1E5FA 1E5FF 1F6DC 1F774-1F776 1F77B-1F77F 1F7D9 1F8B2-1F8BB 1F8C0-1F8C1
1FA75-1FA77 1FA87-1FA89 1FA8F 1FAAD-1FAAF 1FABB-1FABF 1FAC6 1FACE-1FACF 1FADA-1FADC 1FADF 1FAE8-1FAE9 1FAF7-1FAF8
1FBCB-1FBEF 2B739 2EBF0-2EE5D 31350-323AF
"""
"""The code points that Unicode 15.0 to 16.0 assigned, in hexadecimal."""
_NEWER_RANGES: Final = re.sub(r"(\w+)\s*", lambda code: chr(int(code[1], 16)), _ADDED.lstrip())
_NEWER: Final = re.compile(f"[{_NEWER_RANGES}]")

JOINERS: Final = "\u200c\u200d\u30fb\uff65"
"""Old characters that may continue an identifier since Unicode 15.1."""

_UNASSIGNED: Final = "\uffff"
_ALIKE: Final = {
    "\u018d": "\u019b\u0264",  # letters that gained a capital
    "\ua71d": "\u10fc\ua7f2\ua7f3\ua7f4\uab69",  # modifier letters that became lower case
    "\u2063": JOINERS[:2],
    "\u2e00": JOINERS[2:],
    "\U00010000": "\u4e24\u4eac\u4fe9\u5006\u62d0\u6d1e\u7695\u79ed\u920e\u94a9",  # ideographs that became numeric
    "\U0001171d": "\U0001171e",  # a mark that became spacing
}
"""The characters whose properties have changed, by their stand-in.

In every version, a stand-in has the properties that they have in Unicode 14, and is not part of any case mapping.
"""
_STAND_INS: Final = {each: stand_in for stand_in, changed in _ALIKE.items() for each in stand_in + changed}
_MASKED: Final = re.compile(f"[{_NEWER_RANGES}{_UNASSIGNED}{''.join(_STAND_INS)}]")
_STAND_IN: Final = re.compile(f"[{_UNASSIGNED}{''.join(_ALIKE)}]")


def as_in_unicode_14(text: str) -> tuple[str, Callable[[str], str]]:
    """Mask the characters that differ by version. Returns the masked text and a function that restores them in order."""
    masked = _MASKED.findall(text)
    if not masked:
        return text, str
    originals = iter(masked)

    def restore(changed: str) -> str:
        return _STAND_IN.sub(lambda found: next(originals, found[0]), changed)

    return _MASKED.sub(lambda found: _STAND_INS.get(found[0], _UNASSIGNED), text), restore


def has_newer(text: str) -> bool:
    """Return whether a string has a character that Python 3.11 does not know but a later version does."""
    return not text.isascii() and _NEWER.search(text) is not None


def without_newer(text: str) -> str:
    """Replace each character that is newer than Unicode 14 with U+FFFD, which no version treats as a letter or a digit."""
    return text if text.isascii() else _NEWER.sub("\ufffd", text)
