"""Opens an input file as text in the encoding in which it was saved. It is the streaming counterpart of
`cluster.foundation.text_files`.

Invalid bytes are decoded as lone surrogates, so that only the lines that contain them are refused.
"""

from __future__ import annotations

import codecs
import io
import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO, Final, TextIO

from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.text_files import encoding_of

LINE_CHARACTERS_MAX: Final = 64 * 1024 * 1024
"""Enough for the largest document, even if JSON escapes all of its characters."""
BLOCK_BYTES: Final = 64 * 1024

_UNDECODED: Final = re.compile("[\udc80-\udcff]")
_BINARY: Final = (b"PK\x03\x04", b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xd0\xcf\x11\xe0")
"""The signatures of ZIP (including .xlsx), gzip, Zstandard and .xls."""


def bad_input(what: str, next_step: str = "") -> WrongUsage:
    """Return the failure for a file that cannot be imported at all."""
    return WrongUsage(what, state="nothing changed", next_step=next_step, reason="INVALID_FILE")


def has_bad_bytes(text: str) -> bool:
    """Return whether a part of a file has bytes that are invalid in its encoding."""
    return not text.isascii() and _UNDECODED.search(text) is not None


@contextmanager
def rereadable(file: BinaryIO) -> Iterator[BinaryIO]:
    """Yield the file itself or, for a pipe, a temporary copy: the input is checked before it is imported. Raises OSError."""
    if file.seekable() and file.tell() == 0:
        yield file
        return
    with tempfile.TemporaryFile() as copy:
        shutil.copyfileobj(file, copy)
        copy.seek(0)
        yield copy


def as_text(file: BinaryIO, encoding: str) -> TextIO:
    """Wrap a seekable file for reading. A byte order mark wins over the given encoding. Raises WrongUsage."""
    head = file.read(4)
    if head.startswith(_BINARY):
        raise bad_input("the file is compressed or a spreadsheet workbook", "decompress it, or save it as CSV")

    encoding = encoding_of(head) or encoding or _detect_encoding(file)
    try:
        text = io.TextIOWrapper(file, encoding, "surrogateescape", newline="")
    except LookupError:
        raise bad_input(f"unknown encoding {encoding!r}", "for example --encoding cp1250") from None
    for _ in lines_of(text):  # fail before anything is imported
        pass
    return text


def _detect_encoding(file: BinaryIO) -> str:
    """Return the encoding of a file without a byte order mark: UTF-16 or UTF-8.

    Raises WrongUsage for any other file, because its bytes do not tell one legacy encoding from another.
    """
    file.seek(0)
    start = file.read(2)
    if start.count(0) == 1:  # an ASCII character, as iconv writes it
        return "utf-16-le" if start[0] else "utf-16-be"

    file.seek(0)
    try:
        for _ in codecs.iterdecode(iter(lambda: file.read(BLOCK_BYTES), b""), "utf-8"):
            pass
    except UnicodeDecodeError:
        raise bad_input(
            "the file is not valid UTF-8, so it has another encoding or is damaged",
            "name it, as in --encoding cp1252 for Western European text from Excel, "
            "or use --encoding utf-8 to refuse only the lines with invalid bytes",
        ) from None
    return "utf-8"


def lines_of(text: TextIO) -> Iterator[str]:
    """Yield all lines from the start, with their line endings. Raises WrongUsage."""
    text.seek(0)
    number = 1
    try:
        while line := text.readline(LINE_CHARACTERS_MAX):
            if len(line) == LINE_CHARACTERS_MAX:
                raise bad_input(f"line {number} is longer than {LINE_CHARACTERS_MAX:,} characters")
            yield line
            number += 1
    except UnicodeError:
        raise bad_input(f"the file is not valid {text.encoding} at or after line {number}", "save it as UTF-8") from None
