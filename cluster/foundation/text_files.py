"""Decoding of user-supplied text files.

Windows editors and shells add a byte order mark (BOM) or write UTF-16, and certificate files may have non-ASCII comments.
Text that was copied from a chat or a web page has typical syntax errors, which the parsers' own messages do not explain.
"""

from __future__ import annotations

import codecs
import json
import re
import tomllib
from collections.abc import Callable
from typing import Any, Final

_MARKS: Final = {
    codecs.BOM_UTF32_LE: "utf-32",  # it starts with the mark of UTF-16
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
    codecs.BOM_UTF8: "utf-8-sig",
}
_LINE_END: Final = re.compile(r"\r\n?")
_TOML_PLACE: Final = re.compile(r"\(at line (\d+), column (\d+)\)\Z")
_MISTAKES: Final = {
    "```": "remove the Markdown code fence",
    "[\u00a0\u202f]": "replace the no-break space with a plain space",
    "[\u200b\ufeff]": "remove the invisible character",
    "[\u2018\u2019\u201c\u201d\u201e\u00ab\u00bb]": "replace the curly quotes with straight quotes",
    "/[/*]": "remove the comment",
}
"""The advice for a syntax error, by the pattern of the text at which the parser stopped."""


class InvalidToml(ValueError):
    """A syntax error in TOML. Unlike the message, `advice` never quotes the file; it is empty if there is none."""

    def __init__(self, message: str, line: int, advice: str) -> None:
        super().__init__(f"{message}: {advice}" if advice else message)
        self.line = line
        self.advice = advice


def encoding_of(data: bytes) -> str:
    """Return the encoding that a file's BOM names, or "" if it has none."""
    return next((encoding for mark, encoding in _MARKS.items() if data.startswith(mark)), "")


def text_of(data: bytes, errors: str = "strict") -> str:
    """Decode a text file, as UTF-8 unless its BOM names another encoding. Raises UnicodeDecodeError."""
    return data.decode(encoding_of(data) or "utf-8", errors)


def utf8_of(data: bytes) -> bytes:
    """Convert a text file to UTF-8 without a BOM. Raises UnicodeDecodeError."""
    return text_of(data).encode()


def json_of(content: bytes | str, decode: Callable[[str], Any] = json.loads) -> Any:
    """Parse JSON. Raises ValueError, which never quotes the file, or RecursionError."""
    text = _decode_text(content)
    try:
        return decode(text)
    except json.JSONDecodeError as error:
        raise json.JSONDecodeError(json_mistake(error), text, error.pos) from None


def json_mistake(error: json.JSONDecodeError) -> str:
    """Explain a syntax error in JSON, without its position and without quoting the text."""
    rest = error.doc[error.pos :]
    if not error.doc.strip():
        return "it is empty"
    if error.doc[: error.pos].rstrip().endswith(",") and rest.startswith(("]", "}")):  # Python 3.13 says so itself
        return "remove the trailing comma"
    return _advice(rest) or error.msg


def toml_of(content: bytes | str) -> dict[str, Any]:
    """Parse a TOML file with any line endings. Raises InvalidToml or UnicodeDecodeError."""
    text = _LINE_END.sub("\n", _decode_text(content))
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        lines = text.split("\n")
        location = _TOML_PLACE.search(str(error))
        if location is None:
            raise InvalidToml(str(error), len(lines), "") from None
        line, column = map(int, location.groups())
        raise InvalidToml(str(error), line, _advice(lines[line - 1][column - 1 :])) from None


def cause_without_secrets(error: Exception) -> str:
    """Explain why a JSON file of keys could not be loaded. The error's own message might quote a key."""
    if isinstance(error, KeyError):
        return f"the member {error} is missing"
    return str(error) if isinstance(error, json.JSONDecodeError) else "a value is damaged; copy the original file again"


def plain_pem(content: bytes | str) -> str:
    """Normalize PEM to what OpenSSL accepts: printable ASCII without indentation or blank lines."""
    if isinstance(content, bytes):
        content = text_of(content, "ignore")
    lines = (re.sub("[^ -~]", "", line).strip() for line in content.replace("\u00a0", " ").splitlines())
    return "".join(f"{line}\n" for line in lines if line)


def _decode_text(content: bytes | str) -> str:
    return text_of(content) if isinstance(content, bytes) else content.removeprefix("\ufeff")


def _advice(rest: str) -> str:
    return next((advice for pattern, advice in _MISTAKES.items() if re.match(pattern, rest)), "")
