"""Charges for comparing, hashing and traversing values, before the interpreter does the work.

The interpreter compares, hashes and prints nested values recursively, sometimes without a depth check, and its behavior at the
recursion limit depends on the process. This module therefore bounds the nesting first, with a breadth-first traversal.

Invariant: once `charge_traversal(value)` returns, one full traversal of `value` has been paid for and recurses at most
`NESTING_MAX` levels.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Set
from datetime import datetime, time, timezone
from decimal import Decimal
from types import MappingProxyType, NoneType
from typing import Any, Final, TypeVar, get_args

from cluster.documents.local_time.zones import ZoneInfo
from cluster.documents.meter import CHECKED_PER_STEP, METER, charge, charge_checked, with_allowance
from cluster.documents.state import Dict, List, Record, Table
from cluster.documents.state.large_values import TYPE_EXPRESSIONS
from cluster.documents.state.values.scalars import DECIMAL_DIGITS_MAX, SCALARS
from cluster.documents.stored_formats.rules import FULL_METERING
from cluster.ids import Position

T = TypeVar("T")

NESTING_MAX: Final = 64
COMPARED_PER_STEP: Final = 64
"""The number of characters that can be compared or hashed for one step."""
SMALL_PARTS_MAX: Final = 8
"""The number of components of a key, at all depths combined, that the base cost of a query covers."""
FUNCTION_STEPS: Final = 256
"""The steps charged for an exponential or a logarithm."""
TIME_STEPS: Final = 4
"""The steps for comparing or hashing a time in code with time zones, where that takes several offset lookups in Python.

Times in UTC cost the same, because only one operand of a comparison is charged and the other may be local.
"""
DECIMAL_BYTES: Final = Decimal(0).__sizeof__()
"""The size of any decimal that is loaded from the state."""

SCALAR_TYPES: Final = frozenset({*SCALARS, NoneType, Position, time, timezone, ZoneInfo}) - {str, bytes}
TIME_TYPES: Final = frozenset({datetime, time})
FREE_TYPES: Final = SCALAR_TYPES - TIME_TYPES
"""The types whose values never cost steps to compare or hash."""
_WRAPPERS: Final[tuple[type[Any], ...]] = (MappingProxyType, *TYPE_EXPRESSIONS)


def charge_compare(value: T) -> T:
    """Charge for a comparison with `value`, and return it. Exhausts the budget if it is nested too deeply."""
    kind = value.__class__
    if kind in FREE_TYPES:
        return value
    if kind is str or kind is bytes:
        size = len(value)  # type: ignore[arg-type]
        if size > COMPARED_PER_STEP:
            charge(size // COMPARED_PER_STEP)
        return value
    if kind not in TIME_TYPES:
        charge_traversal(value)
    elif METER.zoned:
        charge(TIME_STEPS)
    return value


def charge_hash(value: T) -> T:
    """Charge for hashing `value`, and return it. Exhausts the budget if it is nested too deeply."""
    kind = value.__class__
    if kind in FREE_TYPES:
        return value
    if kind is str:  # its hash is cached, but it is still compared with the matching key
        if len(value) >= CHECKED_PER_STEP:  # type: ignore[arg-type]
            charge_checked(len(value))  # type: ignore[arg-type]
        return value
    if kind not in TIME_TYPES:
        charge_traversal(value)
    elif METER.zoned:
        charge(TIME_STEPS)
    return value


def is_small(key: Any) -> bool:
    """Return whether a key has at most `SMALL_PARTS_MAX` components, none of which is a long string."""
    parts = [key]
    for part in parts:
        kind = part.__class__
        if kind is str or kind is bytes:
            if len(part) >= CHECKED_PER_STEP:
                return False
        elif kind not in SCALAR_TYPES:
            below = part if kind is tuple or isinstance(part, (list, List, Set)) else with_allowance(_parts, part)
            if len(parts) - 1 + len(below) > SMALL_PARTS_MAX:
                return False
            parts.extend(below)
    return True


def size_of(number: object) -> int:
    """Return the size in bytes that is charged for a number.

    A decimal that the state can hold counts at its size after a load, because the result of an operation may still have the
    memory that it needed before rounding.
    """
    size = number.__sizeof__()
    if size > DECIMAL_BYTES and isinstance(number, Decimal) and len(number.as_tuple().digits) <= DECIMAL_DIGITS_MAX:
        return DECIMAL_BYTES
    return size


def charge_traversal(value: object, time_steps: int = TIME_STEPS) -> int:
    """Charge for a full traversal of `value`, and return the steps. Exhausts the budget if it is nested too deeply."""
    before = METER.steps_left
    level: list[object] = [value]

    for _ in range(NESTING_MAX):
        below: list[object] = []
        for item in level:
            kind = item.__class__
            if kind in FREE_TYPES:
                continue
            if kind is str or kind is bytes:
                charge(len(item) // COMPARED_PER_STEP)  # type: ignore[arg-type]
                continue
            if kind in TIME_TYPES:
                if METER.zoned:
                    charge(time_steps)
                continue

            children = _parts(item)
            if children:
                charge(1 + len(children) // 2)
                below.extend(children)

        if not below:
            return before - METER.steps_left
        level = below
    METER.exhaust("depth")


def _parts(value: object) -> list[object]:
    kind = value.__class__
    if kind is list or kind is tuple or isinstance(value, Set):
        charge(len(value) // 2)  # type: ignore[arg-type]
        return list(value)  # type: ignore[call-overload, no-any-return]
    if kind is dict:
        charge(len(value))  # type: ignore[arg-type]
        return [*value.keys(), *value.values()]  # type: ignore[attr-defined]
    if isinstance(value, List | Dict | Table):
        charge(len(value))
        return list(value.values()) if isinstance(value, Dict) else list(value)
    if isinstance(value, Record):
        return list(value.__dict__.values())
    if isinstance(value, dict):
        return [*value.keys(), *value.values()]
    if isinstance(value, tuple | list | deque):
        return list(value)
    if isinstance(value, _WRAPPERS) and METER.semantics >= FULL_METERING:
        return [*value.keys(), *value.values()] if isinstance(value, MappingProxyType) else list(get_args(value))

    names = getattr(kind, "__dataclass_fields__", None) or getattr(kind, "__struct_fields__", None)
    if names is None or isinstance(value, type):
        return []
    return [getattr(value, name, None) for name in names]
