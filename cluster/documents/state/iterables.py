"""Meters the iterables that authors pass to the state's containers.

An iterator that runs author code, or that the sandbox created, already charges for each item. The interpreter's own iterators
do not: `iter(range(10**12))` is free to create and free to advance.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, TypeVar

from cluster.documents.meter import METER, charge_since, check_affordable
from cluster.documents.stored_formats.rules import FULL_METERING

T = TypeVar("T")

_NATIVE_MODULES: Final = frozenset({"builtins", "collections", "_collections"})


def metered(items: Iterable[T]) -> Iterable[T]:
    """Return the items, charging one step each unless their iterator already charges. They are free before bundle format 4."""
    if METER.semantics < FULL_METERING:
        return items
    iterator = iter(items)
    return _charging(iterator, 1) if iterator.__class__.__module__ in _NATIVE_MODULES else iterator


def is_among(wanted: object, items: Iterable[object], steps: int) -> bool:
    """Return `wanted in metered(items)`, and charge `steps` for each comparison. Requires bundle format 4 or later."""
    iterator = iter(items)
    if iterator.__class__.__module__ in _NATIVE_MODULES:
        return wanted in _charging(iterator, 1 + steps)
    return wanted in (each for each in iterator if not charge_since(FULL_METERING, steps))  # type: ignore[func-returns-value]


def _charging(iterator: Iterator[T], steps: int) -> Iterator[T]:
    """Yield the items, and charge `steps` for each.

    The common cases of `charge_since` are inlined: with the allowance, an endless iterator runs for three budgets.
    """
    meter = METER
    for item in iterator:
        allowance = meter.allowance_left
        if allowance >= steps and meter.steps_left >= 0:
            meter.allowance_left = allowance - steps
            meter.steps_allowed += steps
        elif not allowance and meter.steps_left >= steps:
            meter.steps_left -= steps
        else:
            charge_since(FULL_METERING, steps)
        yield item


def affordable_list(items: Iterable[T]) -> list[T]:
    """Collect the items for a caller that charges for them afterwards. Raises Exhausted once they exceed the budget."""
    kind = items.__class__
    if kind is list or kind is tuple or METER.semantics < FULL_METERING:
        return list(items)
    taken = []
    for item in items:
        taken.append(item)
        if len(taken) > METER.steps_left:
            check_affordable(len(taken))
    return taken
