"""Immutable values that the state can hold: tuples, and frozen dataclasses and Structs.

One such value in two places is one object at a replica that kept the document in memory, and two at one that loaded it.

Invariant: what a command does and costs never follows from that difference.
"""

from __future__ import annotations

import dataclasses
from typing import Any, Final

from msgspec import Struct

from cluster.documents.meter import METER
from cluster.documents.sandbox.costs import SCALAR_TYPES
from cluster.documents.state import Blob
from cluster.documents.state.frozen import is_storable

_FIRST: Final = object()
"""Marks in `METER.kept` what `first_of` has found."""


def is_value(value: object) -> bool:
    """Whether this is a tuple, or a frozen dataclass or Struct that the state could hold."""
    if isinstance(value, Struct):
        return METER.semantics >= 4 and value.__struct_config__.frozen
    return isinstance(value, tuple) or is_storable(type(value))


def attributes_of(value: Any) -> list[str]:
    """The attributes of a frozen dataclass or Struct. A field with `init=False` is in its dictionary only after a load."""
    if isinstance(value, Struct):
        return list(value.__struct_fields__)
    names = [*(field.name for field in dataclasses.fields(value)), *getattr(value, "__dict__", ())]
    return [name for name in dict.fromkeys(names) if hasattr(value, name)]


def first_of(value: Any) -> Any:
    """The first object of this command that is the same value. Objects that can change are only themselves.

    It costs no steps: a command looks at each object once, and has made it or has it from its state. Before format 3 every
    object is only itself: such code may rely on a cached list for each of two equal values.
    """
    kept = METER.kept
    if METER.semantics < 3 or ((id(value), _FIRST) not in kept and not is_value(value)):
        return value
    pending: list[tuple[Any, list[Any] | None]] = [(value, None)]  # no recursion: nothing bounds how deep values are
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
    """Whether two objects are the same immutable value, so that they may be one object at another replica."""
    for each in (one, other):
        first_of(each)
    return _name_of(one) == _name_of(other)


def _name_of(part: Any) -> object:
    """What tells a part from all that are not the same. 1.0 is not 1.00, and 1 is not True."""
    kind = part.__class__
    if kind is str or kind is bytes or kind is int or kind is Blob:
        return kind, part
    if kind in SCALAR_TYPES:
        return kind, repr(part)
    return id(METER.kept.get((id(part), _FIRST), (part, part))[1])
