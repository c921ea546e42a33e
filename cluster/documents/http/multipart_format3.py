"""The multipart parser of bundle format 3, which reads only the syntax that browsers send. Its results must never change."""

from __future__ import annotations

import re
from typing import Final

from cluster.documents.http.multipart import BOUNDARY_BYTES_MAX, NAME_ESCAPES, NEWLINE, PARTS_MAX, SentFile, sent_file

_PARAMETER: Final = re.compile(rb';[ \t]*(name|filename)="([^"]*)"', re.IGNORECASE)


def parts_of(body: bytes) -> dict[str, str | SentFile]:
    """Parse a form into its parts by name.

    The last of a repeated name wins. Raises ValueError with a message for the client.
    """
    boundary, found, _ = body.partition(NEWLINE)
    if not found or not boundary.startswith(b"--") or len(boundary) > BOUNDARY_BYTES_MAX:
        raise ValueError("a form with files begins with its boundary")
    first, *parts = (NEWLINE + body).split(NEWLINE + boundary)
    if first or len(parts) > PARTS_MAX + 1 or not parts.pop().startswith(b"--"):
        raise ValueError(f"a form has at most {PARTS_MAX} parts, and ends with its boundary")
    return dict(map(_part, parts))


def _part(part: bytes) -> tuple[str, str | SentFile]:
    head, found, content = part.partition(NEWLINE + NEWLINE)
    name = None
    filename = None
    media_type = ""
    for line in head.split(NEWLINE):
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
        for code, character in NAME_ESCAPES:
            text = text.replace(code, character)
    return text
