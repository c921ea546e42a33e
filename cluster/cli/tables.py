"""Prints tables of any length.

Rich lays out short tables by measuring and wrapping every cell. That would take a minute for 100,000 rows, so long tables are
printed as plain lines.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from rich.cells import cell_len, set_cell_size
from rich.console import Console, ConsoleOptions, RenderResult
from rich.table import Table
from rich.text import Text

from cluster.foundation.humanize import visible

LONG_ROWS: Final = 1000
"""Tables with more rows are printed as plain lines, with column widths computed from this many leading rows."""
CUT_WIDTH_MIN: Final = 12
"""The minimum width of a truncated column in a narrow terminal."""
PIECE_ROWS: Final = 1000
"""The number of lines per write."""
WORD_MAX: Final = 16
"""Longer words may be wrapped. Names and local addresses fit within this length."""
_GAP: Final = "  "
_FURTHER_LINE: Final = re.compile(r"(?<=[^\n])\n+(?=[^\n])")
INDENT: Final = "    "


def indented(text: str | Text) -> str | Text:
    """Indent all lines after the first, so that a line break in a user's text cannot forge a line of the output."""
    starts = [found.end() for found in _FURTHER_LINE.finditer(str(text))]
    if not starts:
        return text
    whole = text if isinstance(text, Text) else Text(text)
    return Text(INDENT).join(whole.divide(starts))


class AdaptiveTable:
    """A table for terminal output that adapts its layout to the available width and the number of rows.

    columns: the column names, as in `output.table`. The header row is omitted if all names are empty.
    """

    def __init__(self, columns: tuple[str, ...], title: str) -> None:
        self._columns = columns
        self._title = title
        self._rows: list[tuple[str | Text, ...]] = []

    def add(self, *values: object) -> None:
        """Add a row. None is an empty cell, and markup is not interpreted."""
        cells = tuple(each if isinstance(each, Text) else "" if each is None else visible(str(each)) for each in values)
        cells = (*map(indented, cells[:1]), *cells[1:])  # the other columns are indented by their position
        if self.is_long:
            cells = tuple(cell.plain if isinstance(cell, Text) else cell for cell in cells)
        self._rows.append(cells)

    @property
    def is_long(self) -> bool:
        """Whether the table is printed with `lines` instead of Rich."""
        return len(self._rows) > LONG_ROWS

    @property
    def width(self) -> int:
        """The width at which no cell wraps."""
        return sum(max(map(_width, cells)) + len(_GAP) for cells in self._by_column()) - len(_GAP)

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Render as a table, or as a list of name and value pairs if a table would break short words."""
        if not any(self._columns) or self._narrowest() <= options.max_width:
            yield self._table()
            return
        if self._title:
            yield Text(self._title, style="bold")
        for row in self._rows:
            cells = Table(box=None, show_header=False, pad_edge=False, padding=(0, 2, 0, 0))
            cells.add_column(style="dim")
            cells.add_column(overflow="fold")
            for head, cell in zip(self._heads, row, strict=True):
                cells.add_row(head, cell if isinstance(cell, Text) else Text(cell))
            yield cells
            yield Text()

    @property
    def _heads(self) -> tuple[str, ...]:
        return tuple(column.lstrip(">=") for column in self._columns)

    def _by_column(self) -> Iterator[list[str]]:
        """Yield the cell texts of each column, starting with its name."""
        return ([_text(cell) for cell in cells] for cells in zip(self._heads, *self._rows, strict=True))

    def _narrowest(self) -> int:
        """Return the minimum width that breaks no word and wraps no `=` column. Long words, such as keys, count as WORD_MAX."""
        width = -len(_GAP)
        for column, cells in zip(self._columns, self._by_column(), strict=True):
            if column.startswith("="):
                width += max(map(_width, cells)) + len(_GAP)
            else:
                width += min(max(_width(word) for cell in cells for word in (cell.split() or [""])), WORD_MAX) + len(_GAP)
        return width

    def _table(self) -> Table:
        """Build the borderless Rich table."""
        title = self._title or None
        grid = Table(box=None, title=title, title_justify="left", title_style="bold", pad_edge=False, padding=(0, 2, 0, 0))
        grid.show_header = any(self._columns)

        for column, head, cells in zip(self._columns, self._heads, self._by_column(), strict=True):
            is_short = all(_width(cell) <= WORD_MAX and " " not in cell for cell in cells)
            grid.add_column(
                head,
                justify="right" if column.startswith(">") else "left",
                no_wrap=is_short or column.startswith("="),
                overflow="fold",  # wrap instead of truncating
                header_style="dim",
            )

        for row in self._rows:
            grid.add_row(*(cell if isinstance(cell, Text) else Text(cell) for cell in row))
        return grid

    def lines(self, width: int) -> Iterator[str]:
        """Yield the rows as plain lines, in chunks. Only `output.one_line` cells are truncated to fit the width."""
        heads = self._heads
        first = self._rows[:LONG_ROWS]
        widths = [max(map(_width, cells)) for cells in zip(heads, *(map(_text, row) for row in first), strict=True)]
        cut = [index for index, cell in enumerate(first[0]) if isinstance(cell, Text) and cell.overflow == "ellipsis"]
        room = width - len(_GAP) * (len(heads) - 1) - sum(each for index, each in enumerate(widths) if index not in cut)
        for done, index in enumerate(sorted(cut, key=widths.__getitem__)):
            widths[index] = min(widths[index], max(room // (len(cut) - done), CUT_WIDTH_MIN))
            room -= widths[index]
        right = [column.startswith(">") for column in self._columns]

        def line(row: tuple[str | Text, ...]) -> str:
            cells = []
            for index, cell in enumerate(map(_text, row)):
                missing = widths[index] - _width(cell)
                if missing < 0 and index in cut:
                    cell = set_cell_size(cell, widths[index] - 1) + "…"
                cells.append(" " * missing + cell if right[index] else cell + " " * missing)
            return _GAP.join(cells).rstrip() + "\n"

        yield (f"{self._title}\n" if self._title else "") + (line(heads) if any(heads) else "")
        for begin in range(0, len(self._rows), PIECE_ROWS):
            yield "".join(map(line, self._rows[begin : begin + PIECE_ROWS]))


def _text(cell: str | Text) -> str:
    text = cell if isinstance(cell, str) else cell.plain
    return " ".join(text.splitlines()) if "\n" in text else text


def _width(text: str) -> int:
    return len(text) if text.isascii() else cell_len(text)
