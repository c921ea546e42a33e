"""Charges for a large or deeply nested value in operations whose base cost covers only ordinary ones.

A few steps can build a tuple that contains the next level twice, which Python would take exponential time to hash.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterable
from itertools import chain
from types import GenericAlias, UnionType
from typing import Any, Final, TypeVar

from cluster.documents.meter import METER, charge_since
from cluster.documents.stored_formats.rules import FULL_METERING

T = TypeVar("T")

LEVELS_MAX: Final = 64
FREE_PARTS: Final = 64
TYPE_EXPRESSIONS: Final[tuple[type[Any], ...]] = (GenericAlias, UnionType, type(typing.ClassVar[int]))
"""The classes of values such as `tuple[a, b]`, whose arguments can be any objects."""
FLAT_TYPES: Final = frozenset({str, bytes, int, float, bool, type(None), type})


def charge_key(key: T) -> T:
    """Charge for hashing a key if it is large, and return it."""
    if type(key) not in FLAT_TYPES:
        charge_parts(key, _hashed_parts)
    return key


def charge_parts(value: object, parts_of: Callable[[Any], Iterable[object]]) -> None:
    """Charge one step for each part of a value beyond `FREE_PARTS`, at any depth. This is free before bundle format 4."""
    if METER.semantics < FULL_METERING or not METER.runs:
        return
    level = [value]
    free = FREE_PARTS
    for _ in range(LEVELS_MAX):
        below = []
        for part in chain.from_iterable(map(parts_of, level)):
            if (free := free - 1) < 0:
                charge_since(FULL_METERING, 1)
            if type(part) not in FLAT_TYPES:
                below.append(part)
        if not (level := below):
            return
    METER.exhaust("depth")


def _hashed_parts(value: Any) -> Iterable[object]:
    """The values that `hash` would visit next, unless it calls the author's `__hash__`, which is metered."""
    if isinstance(value, tuple):
        return tuple.__iter__(value)
    if isinstance(value, TYPE_EXPRESSIONS):
        return typing.get_args(value)
    kind = type(value)
    names = getattr(kind, "__struct_fields__", ())
    if (code := getattr(kind.__hash__, "__code__", None)) is not None:
        fields = getattr(kind, "__dataclass_fields__", ()) if code.co_filename == "<string>" else ()  # made by @dataclass
        names = [name for name in fields if name in code.co_names]
    return [getattr(value, name, None) for name in names]
