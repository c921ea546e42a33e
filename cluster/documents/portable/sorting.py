"""A stable sort that makes the same comparisons in the same order on every Python version.

The interpreter's algorithm changes between versions. That is unobservable for numbers and strings, so the interpreter still
sorts those. It is observable when a comparison runs author code, which costs steps, or when the order is not total, as with nan
or sets.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from cluster.documents.local_time.zones import ZoneInfo
from cluster.documents.meter import METER, with_allowance
from cluster.documents.stored_formats.rules import PORTABILITY
from cluster.documents.truth import truth
from cluster.ids import Principal

_ORDERED: Final = frozenset({bool, int, float, Decimal, str, bytes, date, datetime, time, timedelta, UUID, Principal})
_SEQUENCES: Final = frozenset({tuple, list})
_LEVELS_MAX: Final = 4
"""The depth to which tuples are inspected. Keys that are nested deeper take the slow path."""


def sort(items: list[Any], key: Callable[[Any], Any] | None = None, reverse: bool = False) -> None:
    """items.sort(key=key, reverse=reverse). Before bundle format 4, this uses the interpreter's sort."""
    if METER.semantics < PORTABILITY:
        items.sort(key=key, reverse=reverse)
        return

    reverse = truth(reverse)  # Python 3.11 accepts only integers
    keys = items if key is None else [key(item) for item in items]
    if not is_totally_ordered(keys):
        indexes = list(range(len(keys)))
        order = -1 if reverse else 1
        # The interpreter's sort may call the author's `__lt__` less often.
        indexes = with_allowance(_merge_sorted, indexes[::order], keys)[::order]
    elif key is None:
        items.sort(reverse=reverse)
        return
    else:
        indexes = sorted(range(len(keys)), key=keys.__getitem__, reverse=reverse)
    items[:] = [items[index] for index in indexes]


def is_totally_ordered(keys: Collection[Any]) -> bool:
    """Return whether every stable sort orders these keys identically, or fails identically, without running author code."""
    for _ in range(_LEVELS_MAX):
        kinds = set(map(type, keys))
        if float in kinds and any(key != key for key in keys if key.__class__ is float):
            return False
        if datetime in kinds and any(key.tzinfo.__class__ is ZoneInfo for key in keys if key.__class__ is datetime):
            return False  # they compare by wall time within a zone and by instant across zones, which is not transitive
        if kinds <= _ORDERED:
            return True
        if not kinds <= _ORDERED | _SEQUENCES:
            return False
        keys = [part for key in keys if key.__class__ in _SEQUENCES for part in key]
    return False


def _merge_sorted(indexes: list[int], keys: list[Any]) -> list[int]:
    """Merge-sort indexes by their keys. Sorted input takes one comparison per item."""
    runs = [[index] for index in indexes]
    while len(runs) > 1:
        pairs = zip(runs[::2], runs[1::2], strict=False)
        runs = [_merge(left, right, keys) for left, right in pairs] + runs[len(runs) // 2 * 2 :]
    return runs[0] if runs else []


def _merge(left: list[int], right: list[int], keys: list[Any]) -> list[int]:
    if not keys[right[0]] < keys[left[-1]]:
        return left + right
    if len(left) == 1 == len(right):
        return right + left

    merged: list[int] = []
    taken = 0
    for at, index in enumerate(right):
        key = keys[index]
        while not key < keys[left[taken]]:
            merged.append(left[taken])
            taken += 1
            if taken == len(left):
                return merged + right[at:]
        merged.append(index)
    return merged + left[taken:]
