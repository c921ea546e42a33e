"""Meters the iterables that authors pass to the state's containers.

An iterator that runs author code, or that the sandbox created, already charges for each item. The interpreter's own iterators
do not: `iter(range(10**12))` is free to create and free to advance.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, TypeVar

from cluster.documents.meter import METER, charge_since, check_affordable

T = TypeVar("T")

_NATIVE_MODULES: Final = frozenset({"builtins", "collections", "_collections"})


def metered(items: Iterable[T]) -> Iterable[T]:
    """Return the items, charging one step each unless their iterator already charges. They are free before bundle format 4."""
    if METER.semantics < 4:
        return items
    iterator = iter(items)
    return _charging(iterator) if iterator.__class__.__module__ in _NATIVE_MODULES else iterator


def _charging(iterator: Iterator[T]) -> Iterator[T]:
    for item in iterator:
        charge_since(4, 1)
        yield item


def affordable_list(items: Iterable[T]) -> list[T]:
    """Collect the items for a caller that charges for them afterwards. Raises Exhausted once they exceed the budget."""
    kind = items.__class__
    if kind is list or kind is tuple or METER.semantics < 4:
        return list(items)
    taken = []
    for item in items:
        taken.append(item)
        if len(taken) > METER.steps_left:
            check_affordable(len(taken))
    return taken
