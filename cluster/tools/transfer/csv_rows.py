"""Reads the rows of a CSV file. A malformed row is yielded with its problem, and reading continues after it.

Invariant: lines that could be separate rows are joined only if an option says so, or with a note if the file proves it.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Collection, Iterator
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

_RULE: Final = re.compile(r"[-=+:|,;\s]+")
"""The characters of a line that is drawn across a table."""
_TEXT_FORMULA: Final = re.compile(r'="((?:[^"]|"")*)"')
"""The formula by which an export keeps Excel from dropping leading zeros."""
_IF_QUOTES_ARE_TEXT: Final = "use --quoting none if quotation marks are ordinary text"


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


def csv_header(text: TextIO, key: str, declared: Collection[str], quoting: str) -> CsvHeader:
    """Find the header: the first record with the key column and a declared one, or else the widest with the key column.

    Raises WrongUsage.
    """
    lines = list(islice(lines_of(text), 2 * TITLE_LINES_MAX))
    candidates = []

    for skipped, line in enumerate(lines[:TITLE_LINES_MAX]):
        for delimiter in sorted(DELIMITERS, key=line.count, reverse=True):
            with suppress(csv.Error):
                reader = csv.reader(lines[skipped:], delimiter=delimiter, skipinitialspace=True, quotechar=_quote(quoting))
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


def _quote(quoting: str) -> str | None:
    return None if quoting == "none" else '"'


class CsvRows:
    """The rows below a header, which are read in the two passes that `conventions` describes.

    quoting: `csv` or `none` if an option states how the file uses quotation marks, or else empty.
    """

    def __init__(self, text: TextIO, header: CsvHeader, quoting: str) -> None:
        self._text = text
        self._header = header
        self._quoting = quoting
        self._needed = max(index for index, name in enumerate(header.columns, 1) if name)
        self._refuses_joined = False
        self._refuses_quoted = False
        self._notes: dict[str, int] = {}  # the first line to which each applies
        # The first line that shows each use of quotation marks, or 0.
        self._quoted = 0
        self._proof = header.line if header.is_quoted else 0  # only a program that quotes would write it
        self._stray = 0  # such a program would not write it
        self._joined = 0

    def __iter__(self) -> Iterator[Row]:
        """Yield the rows, except blank ones, rules and repetitions of the header. Empty unnamed cells are left out."""
        csv.field_size_limit(CELL_CHARACTERS_MAX)
        header = self._header
        record: list[str] = []

        def record_lines() -> Iterator[str]:
            for line in islice(lines_of(self._text), header.last_line, None):
                record.append(line if record else line.removeprefix("\ufeff"))  # where two files were joined
                yield record[-1]

        quote = _quote(self._quoting)
        reader = csv.reader(
            record_lines(), delimiter=header.delimiter, skipinitialspace=header.is_spaced, quotechar=quote, strict=True
        )
        while True:
            number = header.last_line + reader.line_num + 1
            record.clear()
            try:
                texts = next(reader)
            except StopIteration:
                return
            except csv.Error as error:
                self._stray = self._stray or number
                cause = f"invalid quoting, through line {header.last_line + reader.line_num}: {error}"
                yield Row(number, [], f"{cause}; {_IF_QUOTES_ARE_TEXT}")
                continue
            if (row := self._row(number, record, texts)) is not None:
                yield row

    def settle(self, note: Callable[[str], None]) -> None:
        """Decide after the first pass."""
        for text, line in self._notes.items():
            note(f"line {line}: {text}")
        if self._quoting:
            return
        self._refuses_joined = bool(self._stray or not self._proof)
        self._refuses_quoted = bool(self._stray and not self._proof)
        if self._joined and not self._refuses_joined:
            note(f"line {self._joined}: lines that look like rows are one cell, since line {self._proof} uses quoting too")
        if self._quoted and self._stray and self._proof:
            note(f"line {self._quoted}: the quotation marks around a cell are removed; {_IF_QUOTES_ARE_TEXT}")

    def _row(self, number: int, lines: list[str], texts: list[str]) -> Row | None:
        """Return the row of a record, or None to skip it."""
        columns = self._header.columns
        raw = "".join(lines)
        stripped = list(map(str.strip, texts))
        if not any(stripped):
            return None
        if stripped == columns:
            self._notes.setdefault("repetitions of the header are skipped", number)
            return None
        if ("---" in raw or "===" in raw) and _RULE.fullmatch(raw):
            self._notes.setdefault("rules across the table are skipped", number)
            return None

        has_quotes = self._quoting != "none" and '"' in raw
        is_joined = len(lines) > 1 and sum(line.count(self._header.delimiter) + 1 >= self._needed for line in lines) > 1
        if is_joined and self._refuses_joined:
            cause = f"quotation marks join the lines through {number + len(lines) - 1}, which could also be separate rows"
            return Row(number, [], f"{cause}; {_IF_QUOTES_ARE_TEXT}, or --quoting csv if they enclose a cell")
        if len(texts) < self._needed or any(stripped[len(columns) :]):
            cause = f"the header has {self._needed} columns, but this row has {len(texts)}"
            if len(lines) > 1:
                cause += f", through line {number + len(lines) - 1}"
            if has_quotes:
                cause += f"; {_IF_QUOTES_ARE_TEXT}"
            return Row(number, [], cause)
        if has_bad_bytes(raw):
            return Row(number, [], BAD_BYTES)

        if not has_quotes:
            cells = [Cell(text, False) for text in texts]
        else:
            cells = list(_cells(raw, texts, is_spaced=self._header.is_spaced))
            if self._refuses_quoted and any(cell.is_quoted for cell in cells):
                cause = f"a cell is in quotation marks, but line {self._stray} does not use them for quoting"
                return Row(number, [], f"{cause}; {_IF_QUOTES_ARE_TEXT}, or --quoting csv if they enclose a cell")
            if '="' in raw and not self._quoting:
                cells = [self._without_formula(number, cell) for cell in cells]
            if is_joined:
                self._joined = self._joined or number
            else:
                self._observe(number, cells)
        return Row(number, [(name, cell) for name, cell in zip(columns, cells, strict=False) if name or cell.text.strip()])

    def _without_formula(self, number: int, cell: Cell) -> Cell:
        if (match := _TEXT_FORMULA.fullmatch(cell.text)) is None:
            return cell
        self._notes.setdefault('a formula such as ="007" is read as its text; use --quoting csv to keep it', number)
        return Cell(match[1].replace('""', '"'), True)

    def _observe(self, number: int, cells: list[Cell]) -> None:
        """Collect the evidence on whether the program that wrote the file quotes its cells."""
        for text, is_quoted in cells:
            if is_quoted:
                self._quoted = self._quoted or number
                if not self._proof and (self._header.delimiter in text or '"' in text or "\n" in text):
                    self._proof = number
            elif '"' in text:
                self._stray = self._stray or number


def _cells(raw: str, texts: list[str], *, is_spaced: bool) -> Iterator[Cell]:
    """Find out which cells of a record were quoted. The `csv` module reports this only from Python 3.13."""
    index = 0
    for text in texts:
        while is_spaced and raw.startswith(" ", index):
            index += 1
        is_quoted = raw.startswith('"', index)
        index += len(text) + (text.count('"') + 2 if is_quoted else 0) + 1
        yield Cell(text, is_quoted)


def has_row_numbers(rows: CsvRows, header: CsvHeader) -> bool:
    """Whether the first column is unnamed, and all unnamed cells are the row numbers that pandas and R write there."""
    return not header.columns[0] and all(
        bool(name) if index else not name and cell.text.isdecimal()
        for row in rows
        for index, (name, cell) in enumerate(row.values)
    )


def check_not_drawn(text: TextIO, header: CsvHeader) -> None:
    """Raise WrongUsage for a table that is drawn for display. Its padding and markup cannot be told from its values."""
    below = next(islice(lines_of(text), header.last_line, None), "")
    if header.delimiter == "|" and _RULE.fullmatch(below) and ("-" in below or "=" in below):
        raise bad_input(
            f"line {header.last_line + 1}: the file is a table in Markdown or from a database's shell, which pads its cells",
            "export the data as CSV or JSON",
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
