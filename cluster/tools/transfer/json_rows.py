"""Reads the rows of a JSON file in bounded memory: JSON Lines, indented objects, an array, or an object of records by key."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable, Iterator
from decimal import Decimal, InvalidOperation
from itertools import chain
from typing import Any, Final, TextIO

from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.text_files import json_mistake, json_of
from cluster.tools.transfer.rows import BAD_BYTES, KEY, NESTED, Row, fold_name
from cluster.tools.transfer.text_input import LINE_CHARACTERS_MAX, bad_input, has_bad_bytes, lines_of

_COMMENTS: Final = ("//", "#", "/*")
_ARRAY_START: Final = re.compile(r"\[\s*(\{|\]?$)")
_SPACE: Final = re.compile(r"[ \t\r\n]*")
_LINE_END: Final = re.compile(r"\r\n?|\n")


def json_layout(text: TextIO, key: str) -> Callable[[TextIO], Iterator[Row]] | None:
    """Return the function that reads a file's rows, or None if the file is not JSON. Raises WrongUsage."""
    lines = (line.strip() for line in lines_of(text) if not line.isspace())
    first = next(lines, "")
    if not first:
        raise bad_input("the file is empty")
    if first.startswith("```"):
        raise bad_input("the file starts with a Markdown code fence", "remove its first and last lines")
    start = _after_comments(first, lines)
    if not (start.startswith("{") or _ARRAY_START.match(start)):
        return None
    if start != first:
        raise bad_input("the file starts with a comment, which JSON does not allow", "remove it")
    if first.startswith("["):
        return _array
    return _records if _has_records(text, key) else _sequence if first == "{" else json_lines


def _after_comments(line: str, following: Iterator[str]) -> str:
    """Return the first text that is outside the comments of JavaScript and Python, or "" if there is none."""
    while line.startswith(_COMMENTS):
        rest = ""
        if line.startswith("/*"):
            rest = next((each.partition("*/")[2] for each in chain([line], following) if "*/" in each), "")
        line = rest.strip() or next(following, "")
    return line


def json_value(text: str) -> Any:
    """Parse JSON, keeping the digits of numbers. Raises ValueError, also for a repeated member, which would lose a value."""
    try:
        return json_of(text, _decode)
    except json.JSONDecodeError as error:
        raise ValueError(f"invalid JSON at character {error.pos + 1}: {error.msg}") from None
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None


def _exact(number: str) -> Decimal:
    try:
        return Decimal(number)
    except InvalidOperation:
        raise ValueError(f"the exponent of {number[:40]} is out of range") from None


def _members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for name, value in pairs:
        if name in members:
            raise ValueError(f"the member {name!r} appears twice")
        members[name] = value
    return members


_decode: Final = json.JSONDecoder(object_pairs_hook=_members, parse_float=_exact).decode


def _row(line: int, source: str, key: str | None = None) -> Row:
    try:
        if has_bad_bytes(source):
            raise ValueError(BAD_BYTES)
        if not isinstance(value := json_value(source), dict):
            raise ValueError("expected a JSON object")
    except ValueError as error:
        return Row(line, [], str(error))
    return Row(line, list(value.items()) if key is None else [(KEY, key), (NESTED, value)])


def json_lines(text: TextIO) -> Iterator[Row]:
    """Yield the rows of a file with one object per line."""
    return (_row(number, line) for number, line in enumerate(lines_of(text), 1) if not line.isspace())


def _sequence(text: TextIO) -> Iterator[Row]:
    scanner = _Scanner(text)
    while scanner.peek():
        yield _row(scanner.line, scanner.value())


def _array(text: TextIO) -> Iterator[Row]:
    scanner = _Scanner(text)
    return (_row(line, scanner.value()) for line in scanner.items("[", "]"))


def _records(text: TextIO) -> Iterator[Row]:
    scanner = _Scanner(text)
    for line in scanner.items("{", "}"):
        key = scanner.name()
        yield _row(line, scanner.value(), key)


def _has_records(text: TextIO, key: str) -> bool:
    """Whether a file is a single object that cannot be a row: it has no key column, and all its members are objects.

    Raises WrongUsage if such an object wraps an array of rows instead, like the response of a typical API.
    """
    scanner = _Scanner(text)
    has_only_objects = True
    arrays = []
    try:
        for _ in scanner.items("{", "}"):
            name = scanner.name()
            if fold_name(name) in (fold_name(key), NESTED):
                return False
            source = scanner.value()
            has_only_objects &= source.startswith("{")
            if re.match(r"\[\s*\{", source):
                arrays.append(name)
    except WrongUsage:
        return False
    if arrays:
        raise bad_input(
            f"the file is one object without the key {key!r}, and its rows seem to be in the member {arrays[0]!r}",
            f"import only that array, which `jq {shlex.quote(f'.[{json.dumps(arrays[0])}]')}` extracts",
        )
    return has_only_objects


class _Scanner:
    """Splits a JSON file into values, and buffers little more than one of them. Its methods raise WrongUsage.

    Invariant: the buffer ends with a whole line, so it never ends within a token.
    """

    def __init__(self, text: TextIO) -> None:
        self._lines = lines_of(text)
        self._decoder = json.JSONDecoder()
        self._buffer = ""
        self._offset = 0
        self.line = 1

    def peek(self) -> str:
        """Skip white space, and return the next character, or "" at the end."""
        while True:
            self._advance(self._after_space(self._offset))
            if self._offset < len(self._buffer) or not self._fill():
                return self._buffer[self._offset : self._offset + 1]

    def items(self, opening: str, closing: str) -> Iterator[int]:
        """Yield the line of each item of the array or object that fills the file. The caller consumes the item."""
        self._expect(opening)
        is_first = True
        while self.peek() != closing:
            if not is_first:
                self._expect(",")
                if self.peek() == closing:
                    raise self._invalid(self._offset, "remove the trailing comma")
            is_first = False
            yield self.line
        self._expect(closing)
        if self.peek():
            raise self._invalid(self._offset, "expected the end of the file")

    def name(self) -> str:
        """Consume the name of a member and its colon."""
        if self.peek() != '"':
            raise self._invalid(self._offset, "expected the name of a member")
        name: str = json.loads(self.value())
        self._expect(":")
        return name

    def value(self) -> str:
        """Consume a value, and return its source."""
        self.peek()
        while True:
            try:
                _, end = self._decoder.raw_decode(self._buffer, self._offset)
            except json.JSONDecodeError as error:
                if self._after_space(error.pos) == len(self._buffer) and self._fill():
                    continue
                raise self._invalid(error.pos, json_mistake(error)) from None
            except (ValueError, RecursionError):
                raise self._invalid(self._offset, "the value is nested too deeply, or has too long a number") from None
            return self._advance(end)

    def _expect(self, character: str) -> None:
        if self.peek() != character:
            raise self._invalid(self._offset, f"expected {character!r}")
        self._offset += 1

    def _after_space(self, offset: int) -> int:
        space = _SPACE.match(self._buffer, offset)
        assert space is not None
        return space.end()

    def _advance(self, offset: int) -> str:
        passed = self._buffer[self._offset : offset]
        self._offset = offset
        self.line += len(_LINE_END.findall(passed))
        return passed

    def _fill(self) -> bool:
        """Double the unread part of the buffer, so that a long value is parsed few times. Returns False at the end."""
        rest = self._buffer[self._offset :]
        if len(rest) > LINE_CHARACTERS_MAX:
            raise bad_input(f"the value on line {self.line} is longer than {LINE_CHARACTERS_MAX:,} characters")
        lines = []
        size = 0
        while size <= len(rest) and (line := next(self._lines, "")):
            lines.append(line)
            size += len(line)
        if lines:
            self._buffer = rest + "".join(lines)
            self._offset = 0
        return bool(lines)

    def _invalid(self, offset: int, cause: str) -> WrongUsage:
        self._advance(offset)
        return bad_input(f"line {self.line}: invalid JSON: {cause}")
