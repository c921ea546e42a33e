"""Reads the rows of a CSV file. A malformed row is yielded with its problem, and reading continues after it."""

from __future__ import annotations

import csv
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Final, TextIO

from cluster.tools.transfer.rows import BAD_BYTES, Cell, Row, declared_name, fold_name
from cluster.tools.transfer.text_input import bad_input, has_bad_bytes, lines_of

DELIMITERS: Final = ",;\t|"
TITLE_LINES_MAX: Final = 20
"""The number of lines in which the header is searched."""
CELL_CHARACTERS_MAX: Final = 8 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class CsvHeader:
    """The header of a CSV file, and the dialect that it shows. Unnamed columns have empty names.

    is_spaced: whether a space follows each delimiter.
    """

    line: int
    last_line: int
    delimiter: str
    is_spaced: bool
    is_quoted: bool
    columns: list[str]


def csv_header(text: TextIO, key: str, declared: Collection[str]) -> CsvHeader:
    """Find the header: the first record with the key column and a declared one, or else the widest with the key column.

    Raises WrongUsage.
    """
    lines = list(islice(lines_of(text), 2 * TITLE_LINES_MAX))
    candidates = []

    for skipped, line in enumerate(lines[:TITLE_LINES_MAX]):
        for delimiter in sorted(DELIMITERS, key=line.count, reverse=True):
            with suppress(csv.Error):
                reader = csv.reader(lines[skipped:], delimiter=delimiter, skipinitialspace=True)
                columns = [name.strip() for name in next(reader)]
                if any(columns) and fold_name(key) in map(fold_name, columns):
                    raw = "".join(lines[skipped : skipped + reader.line_num])
                    is_spaced = raw.count(f"{delimiter} ") >= max(len(columns) - 1, 1)
                    is_quoted = raw.count('"') >= 2 * len(columns)
                    header = CsvHeader(skipped + 1, skipped + reader.line_num, delimiter, is_spaced, is_quoted, columns)
                    if any(declared_name(name, declared) for name in columns if fold_name(name) != fold_name(key)):
                        return header
                    candidates.append(header)

    if not candidates:
        first = next(filter(None, map(str.strip, lines)), "")
        raise bad_input(
            f"no header has a column {key!r}; the file starts with {first[:200]!r}", "name the key column with --key"
        )
    return max(candidates, key=lambda header: sum(map(bool, header.columns)))


def csv_rows(text: TextIO, header: CsvHeader) -> Iterator[Row]:
    """Yield the rows after the header, except blank rows and repetitions of the header. Empty unnamed cells are left out."""
    csv.field_size_limit(CELL_CHARACTERS_MAX)
    record: list[str] = []

    def record_lines() -> Iterator[str]:
        for line in islice(lines_of(text), header.last_line, None):
            record.append(line if record else line.removeprefix("\ufeff"))  # where two files were joined
            yield record[-1]

    columns = header.columns
    reader = csv.reader(record_lines(), delimiter=header.delimiter, skipinitialspace=header.is_spaced, strict=True)
    needed = max(index for index, name in enumerate(columns, 1) if name)
    while True:
        number = header.last_line + reader.line_num + 1
        record.clear()
        try:
            texts = next(reader)
        except StopIteration:
            return
        except csv.Error as error:
            yield Row(number, [], f"invalid quoting, through line {header.last_line + reader.line_num}: {error}")
            continue
        raw = "".join(record)
        stripped = list(map(str.strip, texts))
        if not any(stripped) or stripped == columns:
            continue
        if len(texts) < needed or any(stripped[len(columns) :]):
            yield Row(number, [], f"the header has {needed} columns, but this row has {len(texts)}")
        elif has_bad_bytes(raw):
            yield Row(number, [], BAD_BYTES)
        else:
            cells = zip(columns, _cells(raw, texts, is_spaced=header.is_spaced), strict=False)
            yield Row(number, [(name, cell) for name, cell in cells if name or cell.text.strip()])


def _cells(raw: str, texts: list[str], *, is_spaced: bool) -> Iterator[Cell]:
    """Find out which cells of a record were quoted. The `csv` module reports this only from Python 3.13."""
    index = 0
    for text in texts:
        while is_spaced and raw.startswith(" ", index):
            index += 1
        is_quoted = raw.startswith('"', index)
        index += len(text) + (text.count('"') + 2 if is_quoted else 0) + 1
        yield Cell(text, is_quoted)


def has_row_numbers(text: TextIO, header: CsvHeader) -> bool:
    """Whether the first column is unnamed, and all unnamed cells are the row numbers that pandas and R write there."""
    return not header.columns[0] and all(
        bool(name) if index else not name and cell.text.isdecimal()
        for row in csv_rows(text, header)
        for index, (name, cell) in enumerate(row.values)
    )


def check_not_escaped(text: TextIO, header: CsvHeader) -> None:
    """Raise WrongUsage for a file that may be in the text format of PostgreSQL or MySQL, if that changes its values."""
    has_null = has_special = False
    if header.delimiter == "\t":
        for line in lines_of(text):
            cells = line.rstrip("\r\n").split("\t")
            has_null |= "\\N" in cells
            has_special |= any(re.search(r'\\|^"', each) for each in cells if each != "\\N")
    if has_null and has_special:
        raise bad_input(
            "the file has tabs and \\N like PostgreSQL's text format, in which backslashes and quotes differ from CSV",
            "export it with (FORMAT csv, HEADER), or use --null '\\N' if it is CSV",
        )
