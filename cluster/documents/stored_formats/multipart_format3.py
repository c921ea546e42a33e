"""The multipart parser of bundle format 3, which reads only the syntax that browsers send. Its results must never change."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, TypeVar

File = TypeVar("File")

_PARTS_MAX: Final = 1000
_BOUNDARY_BYTES_MAX: Final = 72
_NEWLINE: Final = b"\r\n"
_NAME_ESCAPES: Final = (("%22", '"'), ("%0D", "\r"), ("%0A", "\n"))
_PARAMETER: Final = re.compile(rb';[ \t]*(name|filename)="([^"]*)"', re.IGNORECASE)


def parts_of(body: bytes, sent_file: Callable[[str, bytes, str], File]) -> dict[str, str | File]:
    """Parse a form into its parts by name.

    The last of a repeated name wins. Raises ValueError with a message for the client.

    sent_file: builds a file from its path, content and media type.
    """
    boundary, found, _ = body.partition(_NEWLINE)
    if not found or not boundary.startswith(b"--") or len(boundary) > _BOUNDARY_BYTES_MAX:
        raise ValueError("a form with files begins with its boundary")
    first, *parts = (_NEWLINE + body).split(_NEWLINE + boundary)
    if first or len(parts) > _PARTS_MAX + 1 or not parts.pop().startswith(b"--"):
        raise ValueError(f"a form has at most {_PARTS_MAX} parts, and ends with its boundary")
    return dict(_part(part, sent_file) for part in parts)


def _part(part: bytes, sent_file: Callable[[str, bytes, str], File]) -> tuple[str, str | File]:
    head, found, content = part.partition(_NEWLINE + _NEWLINE)
    name = None
    filename = None
    media_type = ""
    for line in head.split(_NEWLINE):
        header, _, value = line.partition(b":")
        if header.strip().lower() == b"content-disposition":
            given = {each.lower(): _text(text) for each, text in _PARAMETER.findall(value)}
            name = given.get(b"name")
            filename = given.get(b"filename")
        elif header.strip().lower() == b"content-type":
            media_type = _text(value.partition(b";")[0].strip()).lower()
    if not found or name is None:
        raise ValueError("a part of the form has no name")
    if filename is None:
        return name, _text(content, quoted=False)
    return name, sent_file(filename, content, media_type)


def _text(given: bytes, *, quoted: bool = True) -> str:
    try:
        text = given.decode("utf-8")
    except UnicodeDecodeError:
        raise ValueError("the form is not UTF-8") from None
    if quoted:
        for code, character in _NAME_ESCAPES:
            text = text.replace(code, character)
    return text
