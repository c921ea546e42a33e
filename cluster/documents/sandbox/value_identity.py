"""Hides the object identity of the state's immutable values: tuples, frozen dataclasses and frozen Structs.

A value that is stored twice is one object on a replica that kept the document in memory, but two objects on a replica that
loaded it from a checkpoint.

Invariant: neither the behavior nor the cost of a command depends on that difference.
"""

from __future__ import annotations

import dataclasses
from typing import Any, Final

from msgspec import Struct

from cluster.documents.meter import METER
from cluster.documents.sandbox.costs import SCALAR_TYPES
from cluster.documents.state import Blob
from cluster.documents.state.values.frozen import is_storable
from cluster.documents.stored_formats.rules import CACHING_BY_VALUE, SHARED_IMMUTABLES

_FIRST: Final = object()
"""The key marker for the entries that `first_of` caches in `METER.kept`."""


def is_value(value: object) -> bool:
    """Return whether this is a tuple, or a frozen dataclass or Struct that the state could hold."""
    if isinstance(value, Struct):
        return METER.semantics >= SHARED_IMMUTABLES and value.__struct_config__.frozen
    return isinstance(value, tuple) or is_storable(type(value))


def attributes_of(value: Any) -> list[str]:
    """Return the attributes of a frozen dataclass or Struct. An `init=False` field is in `__dict__` only after a load."""
    if isinstance(value, Struct):
        return list(value.__struct_fields__)
    names = [*(field.name for field in dataclasses.fields(value)), *getattr(value, "__dict__", ())]
    return [name for name in dict.fromkeys(names) if hasattr(value, name)]


def first_of(value: Any) -> Any:
    """Intern a value: return the first identical value that this command has seen. A mutable object is returned unchanged.

    This costs no steps, because a command visits each object only once, and has either created it or read it from its state.
    Before bundle format 3, nothing is interned: such code may rely on a separate cached list for each of two equal values.
    """
    kept = METER.kept
    if METER.semantics < CACHING_BY_VALUE or ((id(value), _FIRST) not in kept and not is_value(value)):
        return value
    pending: list[tuple[Any, list[Any] | None]] = [(value, None)]  # iterative, because the nesting depth is unbounded
    while pending:
        one, parts = pending.pop()
        if parts is not None:
            names = tuple([_name_of(part) for part in parts])
            kept[id(one), _FIRST] = (one, kept.setdefault((id(type(one)), (_FIRST, names)), (one, None))[0])
        elif (id(one), _FIRST) not in kept and is_value(one):
            kept[id(one), _FIRST] = (one, one)
            parts = list(tuple.__iter__(one)) if isinstance(one, tuple) else [getattr(one, name) for name in attributes_of(one)]
            pending += [(one, parts), *((part, None) for part in parts if part.__class__ not in SCALAR_TYPES)]
    return kept[id(value), _FIRST][1]


def is_alike(one: Any, other: Any) -> bool:
    """Return whether two objects are identical immutable values, which may be one object on another replica."""
    for each in (one, other):
        first_of(each)
    return _name_of(one) == _name_of(other)


def _name_of(part: Any) -> object:
    """Return a key that only identical values share. 1.0 differs from 1.00, and 1 differs from True."""
    kind = part.__class__
    if kind is str or kind is bytes or kind is int or kind is Blob:
        return kind, part
    if kind in SCALAR_TYPES:
        return kind, repr(part)
    return id(METER.kept.get((id(part), _FIRST), (part, part))[1])
