"""A parser for forms with files (multipart/form-data: RFC 7578, and RFC 2046, section 5.1.1).

Moot has its own parser because replay must be deterministic, and a library could change how it handles malformed input. The
boundary is read from the body, because a request's media type is stored without parameters.

Headers are held as Latin-1 text, which preserves their bytes. Error messages are replicated, so none may come from another
module or from Python.
"""

from __future__ import annotations

import base64
import re
from contextlib import suppress
from typing import Final, NamedTuple

from cluster.documents.header_parameters import WHITESPACE, parameters_of, without_parameters
from cluster.documents.state.values.blob import BLOB_BYTES_MAX, Blob
from cluster.documents.state.values.media_types import DEFAULT_MEDIA_TYPE, MEDIA_TYPE_CHARACTERS_MAX, is_storable

PARTS_MAX: Final = 1000
_BOUNDARY_BYTES_MAX: Final = 72
"""Includes the two leading hyphens."""
_NEWLINE: Final = b"\r\n"
_NAME_ESCAPES: Final = (("%22", '"'), ("%0D", "\r"), ("%0A", "\n"))
"""The escapes that browsers use for these characters in names."""

_CODECS: Final = {
    **dict.fromkeys(("", "utf-8", "utf8", "us-ascii", "ascii"), "utf-8"),
    **dict.fromkeys(("iso-8859-1", "latin1"), "latin-1"),
    **dict.fromkeys(("windows-1252", "cp1252"), "cp1252"),
    **dict.fromkeys(("utf-16", "utf-16le"), "utf-16-le"),
    "utf-16be": "utf-16-be",
}
_DASHED_LINE: Final = re.compile(rb"\r\n(--[^\r\n]*)")
_FOLD: Final = re.compile(rb"\r\n(?=[ \t])")
_EXTENDED: Final = re.compile(r"([^']*)'[^']*'(.*)")
"""A parameter value with a charset and a language (RFC 8187)."""
_ENCODED_WORD: Final = re.compile(rb"=\?utf-8\?B\?([^?]*)\?=", re.IGNORECASE)
"""The form in which .NET sends names that are not ASCII (RFC 2047)."""
_PERCENT_ENCODED: Final = re.compile(rb"%([0-9A-Fa-f]{2})")
_QUOTED_PRINTABLE: Final = re.compile(rb"=(?:([0-9A-Fa-f]{2})|[ \t]*\r\n)")
_BASE64: Final = re.compile(rb"[A-Za-z0-9+/]*={0,2}")


class SentFile(NamedTuple):
    """A file uploaded in a multipart form.

    name: the file's name on the client, without its directory.
    """

    name: str
    file: Blob


class _Part(NamedTuple):
    """One part of a form, with its transfer encoding removed.

    disposition: the parameters of its Content-Disposition.
    """

    disposition: dict[str, str]
    content_type: str
    content: bytes


def parts_of(body: bytes, *, nested: bool = True) -> list[tuple[str, str | SentFile]]:
    """Parse a form into the names and values of its parts. Raises ValueError with a message for the client.

    nested: whether to unpack `multipart/mixed` parts, which bundle format 4 reads as text.
    """
    parts = [_part(raw) for raw in _split(body)]
    if nested:
        parts = [inner for part in parts for inner in _expand_file_group(part)]
    charset = next((part.content for part in parts if part.disposition.get("name") == "_charset_"), b"")
    codec = _codec(charset.decode("latin-1"))
    return [_field(part, codec) for part in parts]


def sent_file(path: str, content: bytes, media_type: str) -> SentFile:
    """Build the file of a part, in any bundle format. Raises ValueError with a message for the client."""
    if len(content) > BLOB_BYTES_MAX:
        raise ValueError(f"a blob has at most {BLOB_BYTES_MAX} bytes, not {len(content)}")
    if media_type and not is_storable(media_type):
        raise ValueError(f"a media type is like image/png, in lower case, of at most {MEDIA_TYPE_CHARACTERS_MAX} characters")
    return SentFile(path.replace("\\", "/").rpartition("/")[2], Blob(content, media_type or DEFAULT_MEDIA_TYPE))


def _split(body: bytes) -> list[bytes]:
    """Return the bytes between the boundary lines, ignoring the preamble and the epilogue."""
    body = _NEWLINE + body
    lines = _DASHED_LINE.finditer(body)
    opening = next(lines, None)
    boundary = opening[1].rstrip() if opening else b""

    if boundary.endswith(b"--") and body.strip() == boundary:
        return []  # browsers send only the closing line for a form without fields
    if opening is None or len(boundary) > _BOUNDARY_BYTES_MAX:
        raise ValueError("a form with files begins with its boundary")
    if body.startswith(b"\n", opening.end()):
        raise ValueError("the lines of a multipart form must end with CRLF")

    parts = []
    start = opening.end()
    closing = boundary + b"--"
    for line in lines:
        text = line[1].rstrip()
        if text in (boundary, closing):
            parts.append(body[start : line.start()])
            start = line.end()
            if text == closing:
                return parts
            if len(parts) == PARTS_MAX:
                break
    raise ValueError(f"a form has at most {PARTS_MAX} parts, and ends with its boundary")


def _part(raw: bytes) -> _Part:
    head, found, content = raw.partition(_NEWLINE + _NEWLINE)
    if not found and not head.endswith(_NEWLINE):
        raise ValueError("a part of the form has no blank line after its headers")
    lines = [line.partition(":") for line in _FOLD.sub(b"", head).decode("latin-1").split("\r\n")]
    headers = {name.strip(WHITESPACE).lower(): value.strip(WHITESPACE) for name, _, value in lines}
    encoding = headers.get("content-transfer-encoding", "").lower()
    if encoding == "base64":
        content = _from_base64(content)
    elif encoding == "quoted-printable":
        content = _QUOTED_PRINTABLE.sub(_octet, content)
    return _Part(_parameters(headers.get("content-disposition", "")), headers.get("content-type", ""), content)


def _expand_file_group(part: _Part) -> list[_Part]:
    """Replace a group of files (RFC 7578, section 4.3) with its files, each under the group's field name."""
    is_file = any(key.startswith("filename") for key in part.disposition)
    if is_file or without_parameters(part.content_type).lower() != "multipart/mixed":
        return [part]
    name = {key: value for key, value in part.disposition.items() if key in ("name", "name*")}
    return [inner._replace(disposition=inner.disposition | name) for inner in map(_part, _split(part.content))]


def _field(part: _Part, codec: str) -> tuple[str, str | SentFile]:
    """Return the name and value of a part. `codec` is the default of the form."""
    name = _name(part.disposition, "name", codec)
    filename = _name(part.disposition, "filename", codec)
    if name is None:
        raise ValueError("a part of the form has no name")
    if filename is not None:
        return name, sent_file(filename, part.content, without_parameters(part.content_type).lower())
    charset = _parameters(part.content_type).get("charset")
    return name, _text(part.content, _codec(charset) if charset else codec)


def _parameters(header: str) -> dict[str, str]:
    parameters = parameters_of(header)
    if parameters is None:
        raise ValueError("a part of the form has a header with malformed or contradictory parameters")
    return parameters


def _name(disposition: dict[str, str], key: str, codec: str) -> str | None:
    """Decode a field name or file name. `filename*` takes precedence over `filename`, if it can be decoded."""
    if extended := _EXTENDED.fullmatch(disposition.get(key + "*", "")):
        with suppress(ValueError):
            return _text(_PERCENT_ENCODED.sub(_octet, extended[2].encode("latin-1")), _codec(extended[1]))

    if key not in disposition:
        if any(other.startswith(key + "*") for other in disposition):
            raise ValueError(f"a part of the form has a {key}* that cannot be decoded")
        return None

    raw = disposition[key].encode("latin-1")
    if word := _ENCODED_WORD.fullmatch(raw):
        with suppress(ValueError):
            return _text(_from_base64(word[1]), "utf-8")

    name = _text(raw, codec)
    for escape, character in _NAME_ESCAPES:
        name = name.replace(escape, character)
    return name


def _codec(charset: str) -> str:
    """Return the codec for a charset. Of an unknown charset, only the ASCII subset can be decoded."""
    return _CODECS.get(charset.lower(), "ascii")


def _text(raw: bytes, codec: str) -> str:
    if codec == "utf-16-le" and raw.startswith((b"\xff\xfe", b"\xfe\xff")):
        codec = "utf-16"  # only with a byte order mark is this codec independent of the host
    try:
        return raw.decode(codec)
    except UnicodeDecodeError:
        if codec == "utf-8":
            raise ValueError("the form is not UTF-8") from None
        raise ValueError("the form's charset is unsupported or does not match its text: use UTF-8") from None


def _from_base64(encoded: bytes) -> bytes:
    digits = b"".join(encoded.split())
    if len(digits) % 4 or not _BASE64.fullmatch(digits):  # Python versions disagree about invalid padding
        raise ValueError("a part of the form is not valid base64")
    return base64.b64decode(digits)


def _octet(escape: re.Match[bytes]) -> bytes:
    """Decode a hexadecimal escape, or drop a soft line break."""
    return bytes([int(escape[1], 16)]) if escape[1] else b""
