"""Reads the rows of a user's own data from JSON Lines or CSV. A malformed row is reported, and reading continues after it."""

from __future__ import annotations

import csv
import json
import re
import unicodedata
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final, TextIO

from cluster.text_files import json_of
from cluster.transfer.calls import Report
from cluster.transfer.text_input import UNDECODED, bad_input, lines_of

DELIMITERS: Final = ",;\t|"
TITLE_LINES_MAX: Final = 20
"""The number of lines in which the header is searched."""
CELL_CHARACTERS_MAX: Final = 8 * 1024 * 1024

_COMMENTS: Final = ("//", "#")
_BAD_BYTES: Final = "it has bytes that are invalid in the file's encoding"

Rows = Iterator[tuple[int, dict[str, Any]]]
"""Each row's first line, and its values by column."""


def folded(name: str) -> str:
    """Normalize a column's name, so that `First Name` matches `first_name`."""
    return re.sub(r"[\s_-]+", "", unicodedata.normalize("NFKC", name)).casefold()


def is_json(text: TextIO) -> bool:
    """Whether a file holds JSON Lines rather than CSV. Raises WrongUsage if it is empty or other JSON."""
    lines = (line.strip() for line in lines_of(text) if not line.isspace())
    first = next(lines, "")
    if not first:
        raise bad_input("the file is empty")
    if first.startswith("```"):
        raise bad_input("the file starts with a Markdown code fence", "remove its first and last lines")
    if first.startswith(_COMMENTS) and next((line for line in lines if not line.startswith(_COMMENTS)), "").startswith("{"):
        raise bad_input("the file starts with a comment, which JSON Lines does not allow", "remove it")
    if first == "{" or re.match(r"\[\s*(\{|$)", first):
        program = "." if first == "{" else ".[]"
        raise bad_input("the file is JSON, but not one object per line", f"convert it: jq -c '{program}' FILE")
    return first.startswith("{")


def json_value(text: str) -> Any:
    """Parse JSON. Raises ValueError, also for a repeated member, one of whose values would be lost."""
    try:
        return json_of(text, object_pairs_hook=_members)
    except json.JSONDecodeError as error:
        raise ValueError(f"invalid JSON at character {error.pos + 1}: {error.msg}") from None
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None


def _members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for name, value in pairs:
        if name in members:
            raise ValueError(f"the member {name!r} appears twice")
        members[name] = value
    return members


def json_rows(text: TextIO, report: Report) -> Rows:
    """Yield the objects of a JSON Lines file."""
    for number, line in enumerate(lines_of(text), 1):
        if line.isspace():
            continue
        try:
            if UNDECODED.search(line):
                raise ValueError(_BAD_BYTES)
            if not isinstance(row := json_value(line), dict):
                raise ValueError("expected a JSON object")
        except ValueError as error:
            report.refuse(number, "", str(error))
        else:
            yield number, row


@dataclass(frozen=True, slots=True)
class CsvHeader:
    """The header row of a CSV file. Unnamed columns have empty names."""

    line: int
    delimiter: str
    columns: list[str]


def csv_header(text: TextIO, key: str) -> CsvHeader:
    """Find the header, which is the first line that has the key column. Raises WrongUsage."""
    first = ""
    for number, line in enumerate(islice(lines_of(text), TITLE_LINES_MAX), 1):
        first = first or line.strip()
        for delimiter in sorted(DELIMITERS, key=line.count, reverse=True):
            with suppress(csv.Error):
                columns = [name.strip() for name in next(csv.reader([line], delimiter=delimiter, skipinitialspace=True))]
                names = [folded(name) for name in columns if name]
                if folded(key) in names:
                    if len(set(names)) < len(names):
                        raise bad_input(f"line {number}: the column {max(names, key=names.count)!r} appears twice")
                    return CsvHeader(number, delimiter, columns)
    raise bad_input(f"no header has a column {key!r}; the file starts with {first[:200]!r}", "name the key column with --key")


def csv_rows(text: TextIO, header: CsvHeader, report: Report) -> Rows:
    """Yield the rows after the header, except blank rows and repetitions of the header."""
    csv.field_size_limit(CELL_CHARACTERS_MAX)
    lines, columns = islice(lines_of(text), header.line - 1, None), header.columns
    spaced = next(lines).count(f"{header.delimiter} ") >= max(len(columns) - 1, 1)
    reader = csv.reader(lines, delimiter=header.delimiter, skipinitialspace=spaced, strict=True)
    needed = max(place for place, name in enumerate(columns, 1) if name)
    while True:
        number = header.line + reader.line_num + 1
        try:
            cells = next(reader)
        except StopIteration:
            return
        except csv.Error as error:
            report.refuse(number, "", f"invalid quoting, through line {header.line + reader.line_num}: {error}")
            continue
        stripped = [cell.strip() for cell in cells]
        if not any(stripped) or stripped == columns:
            continue
        if len(cells) < needed or any(stripped[len(columns) :]):
            report.refuse(number, "", f"the header has {needed} columns, but this row has {len(cells)}")
        elif any(cell and not name for name, cell in zip(columns, stripped, strict=False)):
            report.refuse(number, "", "it has a value in a column without a name")
        elif any(map(UNDECODED.search, cells)):
            report.refuse(number, "", _BAD_BYTES)
        else:
            yield number, {name: cell for name, cell in zip(columns, cells, strict=False) if name}
