"""Reads text files as people save them: editors and shells of Windows mark UTF-8, or write UTF-16, and certificates have
comments in all languages."""

from __future__ import annotations

import codecs
from typing import Final

_UTF_16: Final = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
MARKS: Final = (codecs.BOM_UTF8, *_UTF_16)
"""Texts that begin so are no plain UTF-8."""


def text_of(data: bytes) -> str:
    """The text of a file: UTF-8, with or without a mark, or UTF-16 with one. Raises UnicodeDecodeError."""
    return data.decode("utf-16" if data.startswith(_UTF_16) else "utf-8-sig")


def utf8_of(data: bytes) -> bytes:
    """The same text as UTF-8 without a mark. Raises UnicodeDecodeError."""
    return text_of(data).encode()


def certificates_of(pem: str) -> str:
    """Certificates as Python's `ssl` takes them: in ASCII, so without the other letters of the comments between them."""
    return pem.encode("ascii", "ignore").decode()
