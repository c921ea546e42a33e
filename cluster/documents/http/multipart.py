"""A parser for HTML forms with files (multipart/form-data, RFC 7578).

Moot has its own parser because replay must be deterministic, and a library could change how it handles malformed input. The
boundary is read from the body, because a request's media type is stored without parameters.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from cluster.documents.state import Blob

PARTS_MAX: Final = 1000
BOUNDARY_BYTES_MAX: Final = 72
"""Includes the two leading hyphens."""
NEWLINE: Final = b"\r\n"
_PARAMETER: Final = re.compile(rb';[ \t]*(name|filename)="([^"]*)"', re.IGNORECASE)
_QUOTED: Final = (("%22", '"'), ("%0D", "\r"), ("%0A", "\n"))
"""The escapes that browsers use for these characters in names."""


class SentFile(NamedTuple):
    """A file uploaded in a multipart form.

    name: the file's name on the client, without its directory.
    """

    name: str
    file: Blob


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
    name, filename, media_type = None, None, ""
    for line in head.split(NEWLINE):
        header, _, value = line.partition(b":")
        if header.strip().lower() == b"content-disposition":
            given = {each.lower(): _text(text) for each, text in _PARAMETER.findall(value)}
            name, filename = given.get(b"name"), given.get(b"filename")
        elif header.strip().lower() == b"content-type":
            media_type = _text(value.partition(b";")[0].strip()).lower()
    if not found or name is None:
        raise ValueError("a part of the form has no name")
    if filename is None:
        return name, _text(content, quoted=False)
    filename = filename.replace("\\", "/").rpartition("/")[2]
    return name, SentFile(filename, Blob(content, media_type) if media_type else Blob(content))


def _text(given: bytes, *, quoted: bool = True) -> str:
    try:
        text = given.decode("utf-8")
    except UnicodeDecodeError:
        raise ValueError("the form is not UTF-8") from None
    for code, character in _QUOTED if quoted else ():
        text = text.replace(code, character)
    return text
