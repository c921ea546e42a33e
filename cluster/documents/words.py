"""Splits documents and queries into the terms that a search compares.

Invariant: a word or phrase of a text finds both that text and its distinct `words`, which workers may store in its place.
Canonically equivalent texts have the same terms. So does a text on every supported Python: characters newer than Unicode 14 are
separators, and Unicode never changes the decomposition, case folding or combining class of an assigned character.
"""

from __future__ import annotations

import re
from itertools import filterfalse, pairwise
from typing import Final, Literal
from unicodedata import category, combining, is_normalized, normalize

from cluster.documents.portable.unicode_versions import has_newer, without_newer

_ASCII: Final = {code: chr(code).lower() if chr(code).isalnum() else " " for code in range(128)}
_BASE_LETTERS: Final = {"æ": "ae", "đ": "d", "ħ": "h", "\u0131": "i", "ł": "l", "ø": "o", "œ": "oe"}
"""Letters that Unicode does not decompose."""
_ACCENT_CLASSES: Final = frozenset([*range(1, 8), *range(10, 37), *range(200, 256)])
"""The combining classes of accents and optional vowel points. Other marks, such as Thai vowels, distinguish words."""
_SEPARATORS: Final = re.compile("[\0\ufdfa\ufdfb]")
"""NUL, and two ligatures that would expand to whole phrases."""
_INVISIBLE: Final = re.compile("[\xad\u200c\u200d\u2060\ufe00-\ufe0f]")
_HAN: Final = "\u3400-\u9fff\U00020000-\U0003ffff"
_IDEOGRAPH: Final = re.compile(f"([{_HAN}])")
_UNSPACED: Final = "\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u1950-\u1b7f\u3005-\u31ff\ua000-\ua48f\ua980-\ua9ff\uaa60-\uaadf"
"""The other scripts without spaces: Thai, Lao, Myanmar, Khmer, Tai, Buginese, Balinese, kana, Bopomofo, Yi and Javanese."""
UNSPACED_LETTER: Final = re.compile(f"[{_HAN}{_UNSPACED}]")
_RUN: Final = re.compile(f"([{_HAN}]+)|([{_UNSPACED}]+)|([\u1100-\u11ff]+|[^ \u1100-\u11ff{_HAN}{_UNSPACED}]+)")
"""A run of ideographs, a run in another script without spaces, or a word. Hangul also ends a word, as in "Python으로"."""
_VARIANTS: Final = str.maketrans("کیىةہھەٱʻʼ", "كييهههها  ", "\u0640")
"""Unifies Arabic, Persian and Urdu keyboards, splits at letters that are apostrophes, and deletes the tatweel."""
_JOINER: Final = re.compile("['\xb4\u02bb\u02bc\u2018\u2019\u200b]")
_BROKEN_PAIR: Final = re.compile(f"([{_HAN}])[\\s\U000e0100-\U000e01ef]+(?=([{_HAN}]))")
_NAME: Final = re.compile(r"[CFcf](?<!\w.)(?:\+\+|#)", re.ASCII)
_INITIAL: Final = re.compile(r"[cf](?<!\w.)(?!\S)", re.ASCII)
_MANY_MARKS: Final = re.compile(r"([^\w\0-\x7f]{32})")
"""A run that may have more adjacent marks than any language uses."""
PAIR: Final = "+"
"""The start of the term for two adjacent ideographs. With only one, the term stands for every pair that starts with it."""


def words(text: str) -> list[str]:
    """Return the words of a text in order, without case and accents: `words("Café-Bar")` is `["cafe", "bar"]`.

    A word is a run of letters and digits, or a single Chinese character.
    """
    return " ".join(_IDEOGRAPH.split(_fold(text))).split()


def document_terms(text: str) -> list[str]:
    """Return the terms by which a text is found, including other spellings of its words. Terms may repeat."""
    text = _compose(text)
    # A "c" or an ideograph that stands alone may have lost its neighbors to `words`.
    names = [f"{letter}++ {letter}#" for letter in _INITIAL.findall(text)]
    if text.isascii():
        joined = text.replace("'", "") if "'" in text else ""
        return split_terms(" ".join([text, joined, *names]), is_query=False)
    pairs = [*filter(_IDEOGRAPH.fullmatch, text.split()), *map("".join, _BROKEN_PAIR.findall(text))]

    symbols = {ord(each): f" {each} " for each in set(text) if category(each) in ("No", "Sc", "So") and _fold(each).strip()}
    apart = text
    if symbols:
        apart = apart.translate(symbols)
    apart = apart.replace("\u200c", " ")
    spellings = dict.fromkeys(" ".join([text, apart, _JOINER.sub("", apart), *names]).split())
    return _sort_marks(split_terms(" ".join(spellings), is_query=False)) + [PAIR + each for each in pairs]


def counted_terms(text: str) -> list[str]:
    """Return a document's terms as often as they occur, in no order and without their other spellings."""
    if text.isascii():
        return split_terms(text, is_query=False)
    # ASCII splits far faster, and many texts have only a few other characters.
    pieces = _compose(text).split(" ")
    others = " ".join(filterfalse(str.isascii, pieces))
    return counted_terms(" ".join(filter(str.isascii, pieces))) + _sort_marks(split_terms(others, is_query=False))


def query_terms(text: str) -> list[str]:
    """Return the terms that a document needs to match a query. The last term ends the text."""
    return _sort_marks(split_terms(_compose(text), is_query=True))


def split_terms(text: str, *, is_query: bool) -> list[str]:
    """Return the words of a text, and its characters and pairs in scripts without spaces. The last term ends the text.

    Page tokens hash the terms of a query and the result of `words`, so neither may change.
    """
    folded = _fold(text)
    names = _NAME.findall(text) if "+" in text or "#" in text else []  # the search takes longer than the split
    terms = [name for name in dict.fromkeys(map(str.lower, names)) if name[0] in _INITIAL.findall(folded)]
    if folded.isascii():
        return terms + folded.split()

    digits = {ord(each): ord("0") + int(each) for each in set(folded) if each.isdecimal()}
    for ideographs, letters, word in _RUN.findall(folded.translate({**_VARIANTS, **digits})):
        if letters:
            units = re.findall(r".\W*", letters)  # each letter with its marks
            pairs = list(map("".join, pairwise(units)))
            if not (pairs and is_query):
                terms += units
            terms += pairs
        elif word:
            terms.append(word)
        else:
            terms += [PAIR + "".join(each) for each in pairwise(ideographs)]
            terms.extend(ideographs)
    return terms


def _compose(text: str) -> str:
    """Return the one spelling that stands for all canonically equivalent ones."""
    if not text.isascii() and has_newer("".join(set(text))):  # searching the whole text costs as much as splitting it
        text = without_newer(text)
    return _normalize("NFC", text)


def _sort_marks(terms: list[str]) -> list[str]:
    """Restore the canonical order of marks, which is lost where `_fold` expands or deletes a character between them."""
    return _normalize("NFD", " ".join(terms)).split()


def _normalize(form: Literal["NFC", "NFD"], text: str) -> str:
    """Normalize a text in pieces, because sorting adjacent marks takes quadratic time."""
    if is_normalized(form, text):
        return text
    return "".join([normalize(form, piece) for piece in _MANY_MARKS.split(text)])


def _fold(text: str) -> str:
    if text.isascii():
        return text.translate(_ASCII)
    # Normalization sorts adjacent marks in quadratic time, so a NUL keeps the characters apart.
    separated = "\0".join(_SEPARATORS.sub(" ", without_newer(text)))
    folded = _INVISIBLE.sub("", normalize("NFKD", normalize("NFKD", separated).casefold()).replace("\0", ""))
    return folded.translate({ord(each): _plain(each) for each in set(folded)})


def _plain(character: str) -> str:
    if combining(character) in _ACCENT_CLASSES:
        return ""
    return _BASE_LETTERS.get(character, character) if category(character)[0] in "LMN" else " "
