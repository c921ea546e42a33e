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
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import BinaryIO, Final, TextIO

from cluster.foundation.command_errors import WrongUsage

LINE_CHARACTERS_MAX: Final = 64 * 1024 * 1024
"""Enough for the largest document, even if JSON escapes all of its characters."""
BLOCK_BYTES: Final = 64 * 1024

_UNDECODED: Final = re.compile("[\udc80-\udcff]")
_DECODED: Final = re.compile("[^\x00-\x7f\udc80-\udcff]")
_MARKS: Final = {
    codecs.BOM_UTF32_LE: "utf-32",  # it starts with the mark of UTF-16
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
    codecs.BOM_UTF8: "utf-8-sig",
}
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


def as_text(file: BinaryIO, encoding: str, note: Callable[[str], None]) -> TextIO:
    """Wrap a seekable file for reading. The encoding is detected unless it is given. Raises WrongUsage."""
    head = file.read(4)
    if head.startswith(_BINARY):
        raise bad_input("the file is compressed or a spreadsheet workbook", "decompress it, or save it as CSV")

    encoding = next((name for mark, name in _MARKS.items() if head.startswith(mark)), encoding)
    if not encoding and b"\0" in head[:2]:
        encoding = "utf-16-le" if head[0] else "utf-16-be"
    if not encoding and not _is_utf8(file):
        encoding = "cp1252"
        note("the file is not UTF-8, so it is read as Windows-1252; use --encoding if that is wrong")

    try:
        text = io.TextIOWrapper(file, encoding or "utf-8", "surrogateescape", newline="")
    except LookupError:
        raise bad_input(f"unknown encoding {encoding!r}", "for example --encoding cp1250") from None
    for _ in lines_of(text):  # fail before anything is imported
        pass
    return text


def _is_utf8(file: BinaryIO) -> bool:
    """Whether at least half of the non-ASCII characters are valid UTF-8. One stray byte must not garble the whole file."""
    file.seek(0)
    balance = 0
    for block in codecs.iterdecode(iter(lambda: file.read(BLOCK_BYTES), b""), "utf-8", "surrogateescape"):
        if not block.isascii():
            balance += len(_DECODED.findall(block)) - len(_UNDECODED.findall(block))
    return balance >= 0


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
