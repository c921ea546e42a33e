"""Helpers for columns: lists of values of one type, such as the items of a list, or one field of many records.

A type decides once per column what it would otherwise decide for each value, and leaves the loop to C.

Invariant: each loop has pause points (`paced`), so the work between two of them does not grow with the column.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable
from itertools import chain, islice, repeat
from operator import countOf, is_, itemgetter, setitem
from typing import Any, Final

from cluster.documents.meter import ITEMS_PER_POINT, paced

COLUMN_MIN: Final = 24
"""Fewer values than this are faster to handle one by one."""
_FLATTENED_AT_ONCE: Final = 16 * ITEMS_PER_POINT

Convert = Callable[[list[Any]], list[Any]]


def exhaust(calls: Iterable[Any]) -> None:
    """Run an iterator for its effects."""
    deque(calls, maxlen=0)


def are_all(cls: type, values: Collection[Any]) -> bool:
    """Return whether every value has exactly this class."""
    return countOf(map(type, paced(values)), cls) == len(values)


def are_none(values: Collection[Any]) -> bool:
    """Return whether every value is None."""
    return all(map(is_, paced(values), repeat(None)))


def present(values: Collection[Any]) -> list[Any]:
    """Return the values other than None."""
    return [value for value in paced(values) if value is not None]


def convert_present(convert: Convert, values: Collection[Any]) -> list[Any]:
    """Convert the values other than None, which keeps its places."""
    converted = convert(present(values))
    if len(converted) == len(values):
        return converted
    rest = iter(converted)
    return [None if value is None else next(rest) for value in paced(values)]


def flattened(groups: Collection[Collection[Any]]) -> list[Any]:
    """Return the values of all groups, in order."""
    if sum(map(len, paced(groups))) <= _FLATTENED_AT_ONCE:  # saves a call for each group
        return list(chain.from_iterable(paced(groups)))
    return list(chain.from_iterable(map(paced, paced(groups))))


def convert_groups(convert: Convert, groups: Collection[Collection[Any]]) -> list[list[Any]]:
    """Convert the values of all groups as one column, and return a list for each group."""
    converted = convert(flattened(groups))
    if len(groups) == 1:
        return [converted]
    rest = iter(paced(converted))
    return list(map(list, map(islice, repeat(rest), map(len, paced(groups)))))


def column_of(rows: Collection[dict[str, Any]], name: str) -> list[Any]:
    """Return one member of each row. Raises KeyError."""
    return list(map(itemgetter(name), paced(rows)))


def set_column(rows: Collection[dict[str, Any]], name: str, column: list[Any]) -> None:
    """Set one member of each row."""
    exhaust(map(setitem, paced(rows), repeat(name), column))


def converted_rows(rows: Iterable[dict[str, Any]], converters: Iterable[tuple[str, Convert]]) -> list[dict[str, Any]]:
    """Return copies of the rows in which the named columns are converted."""
    copies = list(map(dict.copy, rows))
    for name, convert in converters:
        set_column(copies, name, convert(column_of(copies, name)))
    return copies
