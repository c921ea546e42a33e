"""The text encodings available to documents: the common file encodings, excluding any that are slow or version-dependent.

Invariant: results and errors match those of `bytes.decode` and `str.encode` on a little-endian host.
"""

from __future__ import annotations

import codecs
import encodings
from functools import lru_cache
from typing import Final

from cluster.documents.meter import METER, charge, charge_items, charge_visited
from cluster.documents.stored_formats.rules import PORTABILITY

_SPELLINGS: Final = {
    "utf-8": "utf_8 utf8 u8 utf cp65001",
    "utf-8-sig": "utf_8_sig",
    "ascii": "ascii us_ascii us 646",
    "latin-1": "latin_1 latin1 latin l1 iso_8859_1 iso8859_1 iso8859 8859 cp819",
    "cp1252": "cp1252 windows_1252 1252",
    "utf-16": "utf_16 utf16 u16",
    "utf-16-le": "utf_16_le utf_16le",
    "utf-16-be": "utf_16_be utf_16be",
}
ENCODINGS: Final = {spelled: name for name, spellings in _SPELLINGS.items() for spelled in spellings.split()}
"""Maps each Python alias, as `encodings.normalize_encoding` writes it, to its canonical encoding name."""
ERRORS: Final = ("strict", "replace", "ignore")
"""The supported error handlers."""

_NAME_CHARACTERS_MAX: Final = 32
_NAMES_KEPT_MAX: Final = 64
_BYTE_ORDER_MARKS: Final = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_CP1252_LACKS: Final = b"\x81\x8d\x8f\x90\x9d"
_SLOW_ERROR_STEPS: Final = 16
"""The steps charged for each character that goes through Python's slow error handling."""


@lru_cache(_NAMES_KEPT_MAX)
def encoding_of(name: str) -> str | None:
    """Return the canonical name for any spelling of an encoding, or None if the encoding is unsupported."""
    if len(name) > _NAME_CHARACTERS_MAX or not name.isascii():
        return None
    return ENCODINGS.get(encodings.normalize_encoding(name.lower()))


def decode(value: bytes, encoding: str = "utf-8", errors: str = "strict") -> str:
    """value.decode(encoding, errors)."""
    name = _canonical_encoding(encoding, errors)
    charge_items(len(value))
    if name == "utf-16" and not value.startswith(_BYTE_ORDER_MARKS):
        encoding = "utf-16-le"  # Python would use the host's byte order

    try:
        return value.decode(encoding)
    except UnicodeError:
        if errors == "strict":
            raise

    charge(len(value))
    if name == "cp1252":
        charge(_SLOW_ERROR_STEPS * (len(value) - len(value.translate(None, _CP1252_LACKS))))
    elif name.startswith("utf-16"):
        charge(_SLOW_ERROR_STEPS * len(value) // 2)
    return value.decode(encoding, errors)


def encode(value: str, encoding: str = "utf-8", errors: str = "strict") -> bytes:
    """value.encode(encoding, errors)."""
    name = _canonical_encoding(encoding, errors)
    charge_items(len(value))
    try:
        return _encode_portably(value, name, encoding, "strict")
    except UnicodeError:
        if errors == "strict":
            raise
    charge(len(value) * (_SLOW_ERROR_STEPS if name.startswith("utf-16") else 1))
    return _encode_portably(value, name, encoding, errors)


def _encode_portably(value: str, name: str, encoding: str, errors: str) -> bytes:
    found = value.encode(encoding, errors)
    if name == "utf-16" and not found.startswith(codecs.BOM_UTF16_LE):
        return codecs.BOM_UTF16_LE + value.encode("utf-16-le", errors)  # Python used the host's byte order
    return found


def _canonical_encoding(encoding: str, errors: str) -> str:
    """Return the encoding's canonical name. Like Python, raises LookupError for an unsupported encoding or error handler."""
    if METER.semantics >= PORTABILITY:
        if not isinstance(encoding, str) or not isinstance(errors, str):
            raise TypeError("the encoding and the error handler must be strings")
        charge_visited((len(encoding) + len(errors)) // _NAME_CHARACTERS_MAX)  # an error message quotes them
    name = encoding_of(encoding)
    if name is None:
        raise LookupError(f"unknown encoding: {encoding}")
    if errors not in ERRORS:
        raise LookupError(f"unknown error handler name '{errors}'")
    return name
