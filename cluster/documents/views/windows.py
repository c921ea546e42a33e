"""The arguments with which a viewer selects a range of rows from a windowed table.

    {}  {"latest": 20}                   the newest rows
    {"latest": 20, "before": [name]}     the rows directly before a row
    {"first": 20}                        the oldest rows
    {"first": 20, "after": [name]}       the rows directly after a row

`before` and `after` take several names, and the first visible one is the anchor. A viewer who also lists the following rows
therefore keeps its page when the anchor is removed. If none of the rows is visible, the argument is ignored.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from cluster.documents.state import Window
from cluster.documents.state.values.table import TableType
from cluster.errors import InvalidArguments, InvalidName

LATEST: Final = "latest"
FIRST: Final = "first"
BESIDE: Final = {LATEST: "before", FIRST: "after"}
"""Maps each end of the table to the argument that specifies an anchor row instead."""


@dataclass(slots=True, frozen=True)
class RowRange:
    """The range of rows that a viewer requests from a windowed table.

    count: the maximum number of rows.
    forward: whether to count from older to newer rows.
    beside: the names of candidate rows for the start of the range. The first candidate that the viewer can see is used. None if
    the viewer requests only the newest rows, in which case no starting row has to be found.
    """

    count: int
    forward: bool = False
    beside: tuple[Any, ...] | None = None

    @classmethod
    def of(cls, table: TableType, window: Window, given: Mapping[str, Any]) -> RowRange:
        """Build the range from validated arguments."""
        if given.keys() <= {LATEST}:
            return cls(given.get(LATEST, window.latest))
        end = _end(given)
        return cls(given.get(end, window.latest), end == FIRST, tuple(map(table.key_of, given.get(BESIDE[end], ()))))

    def place(self, names: Sequence[Any], visible: Container[Any], order: Mapping[Any, int]) -> tuple[int, int]:
        """Return the start and end of the range within the visible rows. order: the sequence numbers of all rows."""
        beside = next((name for name in self.beside or () if name in visible), None)
        found = None if beside is None else bisect_left(names, order[beside], key=order.__getitem__)
        if self.forward:
            begin = 0 if found is None else found + 1
            return begin, min(begin + self.count, len(names))
        end = len(names) if found is None else found
        return max(end - self.count, 0), end


def check_window(name: str, table: TableType, window: Window, given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the arguments for a table's window. Raises InvalidArguments."""
    end = _end(given)
    for argument, value in given.items():
        if argument == end:
            if type(value) is not int or not 1 <= value <= window.at_most:
                raise InvalidArguments(
                    f"the window of {name} must have 1 to {window.at_most} rows", view=name, argument=argument
                )
        elif argument == BESIDE[end]:
            _check_names(name, table, argument, value)
        else:
            beside = f" with {end}" if argument in (LATEST, *BESIDE.values()) else ""
            raise InvalidArguments(f"the window of {name} takes no argument {argument!r}{beside}", view=name, argument=argument)
    return dict(given)


def _end(given: Mapping[str, Any]) -> str:
    return FIRST if FIRST in given or BESIDE[FIRST] in given else LATEST


def _check_names(name: str, table: TableType, argument: str, value: Any) -> None:
    try:
        if type(value) is not list or not all(type(each) is str for each in value):
            raise TypeError("expected a list of row keys or row ids, as strings")
        for each in value:
            table.key_of(each)
    except (TypeError, ValueError, InvalidName) as error:
        raise InvalidArguments(f"{name}.{argument}: {error}", view=name, argument=argument) from None
