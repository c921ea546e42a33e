"""Decoding of user-supplied text files.

Windows editors and shells add a byte order mark (BOM) or write UTF-16, and certificate files may have non-ASCII comments.
"""

from __future__ import annotations

import codecs
from typing import Final

_UTF_16: Final = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
MARKS: Final = (codecs.BOM_UTF8, *_UTF_16)
"""The byte order marks that `text_of` recognizes."""


def text_of(data: bytes) -> str:
    """Decode UTF-8 with an optional BOM, or UTF-16 with a BOM. Raises UnicodeDecodeError."""
    return data.decode("utf-16" if data.startswith(_UTF_16) else "utf-8-sig")


def utf8_of(data: bytes) -> bytes:
    """Convert a text file to UTF-8 without a BOM. Raises UnicodeDecodeError."""
    return text_of(data).encode()


def certificates_of(pem: str) -> str:
    """Strip non-ASCII characters, which `ssl` rejects, from the comments between PEM certificates."""
    return pem.encode("ascii", "ignore").decode()
