"""Metered versions of the `copy` module and of the `dataclasses` functions that visit all fields.

State values are copied to plain values that are detached from the document.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Callable, Generator
from enum import Enum
from types import BuiltinFunctionType, FunctionType, MemberDescriptorType, MethodType
from typing import Any, Final

from msgspec import Struct, structs

from cluster.documents.meter import METER, charge, charge_items, charge_since, with_allowance
from cluster.documents.sandbox.author_types import PREFIX, ordinary
from cluster.documents.sandbox.costs import SCALAR_TYPES, charge_hash, charge_traversal
from cluster.documents.sandbox.iteration import list_of
from cluster.documents.sandbox.ordered_sets import FrozenSet, PlainSet
from cluster.documents.sandbox.value_identity import attributes_of, is_value
from cluster.documents.state import Blob, Dict, List, OrderedSet, Record
from cluster.documents.state.fields import ABSENT
from cluster.documents.state.node import copied_from
from cluster.documents.stored_formats.rules import EXTENDED_COPIES, OBJECT_COPY_STEPS

_SHARED: Final = (str, bytes, type, Enum, range, FrozenSet, FunctionType, MethodType, BuiltinFunctionType)
"""Immutable types, whose values are shared rather than copied."""
_CONTAINERS: Final = (tuple, list, List, dict, Dict, deque)
OBJECT_STEPS: Final = 4
"""The steps charged for copying one object or container, in addition to those for its children."""
_Copying = Generator[Any, Any, Any]
"""A generator that yields each child of a value, receives its replacement, and returns the copy."""


def copy(x: Any) -> Any:
    """copy.copy."""
    return _copy_with(x, lambda part: part)


def deepcopy(x: Any) -> Any:
    """copy.deepcopy. It is iterative, because a chain of the author's own objects can be arbitrarily long."""
    charge_traversal(x)
    known: dict[int, tuple[Any, Any]] = {}  # also holds the original, so that its id is not reused
    costs: dict[int, int] = {}
    unfinished: list[tuple[Any, _Copying]] = [(x, _copying(x, known, costs))]
    copied = None

    while unfinished:
        value, copying = unfinished[-1]
        try:
            part = copying.send(copied)
        except StopIteration as ended:
            copied = ended.value
            known[id(value)] = (value, copied)
            unfinished.pop()
            continue

        if part.__class__ in SCALAR_TYPES or part.__class__ is str:
            copied = part
        elif id(part) in known:
            with_allowance(charge, costs.get(id(part), 0))  # after a load, it would be a separate object that is copied again
            copied = known[id(part)][1]
        else:
            copied = None
            unfinished.append((part, _copying(part, known, costs)))
    return copied


class CopiedVariable:
    """A class variable whose value has no constant form, such as a Counter. Each command that reads it gets its own copy."""

    __slots__ = ("original",)

    def __init__(self, original: Any) -> None:
        self.original = original

    def __get__(self, instance: object, owner: type) -> Any:
        if not METER.runs:
            return deepcopy(self.original)
        key = (id(self), "copy")
        if key not in METER.kept:
            METER.kept[key] = (self, deepcopy(self.original))
        return METER.kept[key][1]


def _copy_with(value: Any, of_part: Callable[[Any], Any]) -> Any:
    """Return a copy whose children are `of_part(part)`."""
    copying = _copying(value, {}, {})
    made = None
    while True:
        try:
            part = copying.send(made)
        except StopIteration as ended:
            return ended.value
        made = of_part(part)


def _charge_parts(count: int) -> None:
    """Charge for copying an object with `count` children. This is free before bundle format 3."""
    charge_since(OBJECT_COPY_STEPS, OBJECT_STEPS + count // 2)


def _copying(value: Any, known: dict[int, tuple[Any, Any]], costs: dict[int, int]) -> _Copying:
    """Copy one value, yielding its children to the caller.

    known: receives the copy before its children are copied, because they may refer back to it.
    costs: receives the steps charged for an immutable value, including the immutable values inside it.
    """
    kind = value.__class__
    if kind in SCALAR_TYPES or isinstance(value, _SHARED) or (kind is Blob and METER.semantics >= EXTENDED_COPIES):
        return value

    steps_before = METER.steps_charged
    _charge_parts(len(value) if isinstance(value, _CONTAINERS) else 0)
    if isinstance(value, tuple):
        parts = list_of(value)
        steps = METER.steps_charged - steps_before
        for index, part in enumerate(parts):
            parts[index] = yield part
            steps += costs.get(id(part), 0)
        costs[id(value)] = steps
        return kind._make(parts) if hasattr(kind, "_make") else tuple(parts)
    if isinstance(value, Record) or (isinstance(value, OrderedSet) and METER.semantics >= EXTENDED_COPIES):
        charge(1)
        return value._clone(0)

    made: Any
    if isinstance(value, PlainSet):
        return value.copy()
    if isinstance(value, list | List):
        made = copied_from(value, [])
        known[id(value)] = (value, made)
        for part in list_of(value):
            made.append((yield part))
    elif isinstance(value, dict | Dict):
        made = copied_from(value, {} if ordinary(kind) is dict else value.copy())
        known[id(value)] = (value, made)
        for key, part in list_of(value.items()):
            made[with_allowance(charge_hash, key) if METER.semantics >= OBJECT_COPY_STEPS else key] = yield part
    elif isinstance(value, deque):
        made = value.copy()
        known[id(value)] = (value, made)
        for index, part in enumerate(list_of(value)):
            made[index] = yield part
    else:
        slots = [name for base in kind.__mro__[:-1] for name, one in vars(base).items() if type(one) is MemberDescriptorType]
        names = [*getattr(value, "__dict__", ()), *(name for name in slots if hasattr(value, name))]
        if not kind.__module__.startswith(PREFIX):
            raise TypeError(f"a {kind.__name__} cannot be copied")
        if immutable := is_value(value):
            names = attributes_of(value)
        _charge_parts(2 * len(names))
        steps = METER.steps_charged - steps_before
        is_struct = isinstance(value, Struct) and METER.semantics >= EXTENDED_COPIES
        made = value.__copy__() if is_struct else object.__new__(kind)
        assign: Callable[[Any, str, Any], None] = structs.force_setattr if is_struct else object.__setattr__
        known[id(value)] = (value, made)
        for name in names:
            part = getattr(value, name)
            assign(made, name, (yield part))
            steps += costs.get(id(part), 0)
        if immutable:
            costs[id(value)] = steps
    return made


def asdict(obj: Any, *, dict_factory: Callable[[list[tuple[str, Any]]], Any] = dict) -> Any:
    """dataclasses.asdict, extended to records."""
    return _taken_apart(obj, "asdict", lambda names, parts: dict_factory(list(zip(names, parts, strict=True))))


def astuple(obj: Any, *, tuple_factory: Callable[[list[Any]], Any] = tuple) -> Any:
    """dataclasses.astuple, extended to records."""
    return _taken_apart(obj, "astuple", lambda names, parts: tuple_factory(parts))


def _taken_apart(value: Any, what: str, make: Callable[[list[str], list[Any]], Any]) -> Any:
    """Recursively convert a dataclass to plain values. `make` builds the result from the field names and values."""
    if not _field_names(value):
        raise TypeError(f"{what}() takes a dataclass or a Record")
    charge_traversal(value)

    def apart(part: Any) -> Any:
        names = _field_names(part)
        if names:
            return make(names, [apart(getattr(part, name)) for name in names])
        return _copy_with(part, apart) if isinstance(part, tuple | list | List | dict | Dict) else deepcopy(part)

    return apart(value)


def _field_names(value: Any) -> list[str]:
    if isinstance(value, Record):
        return list(value.__dict__)
    return [field.name for field in dataclasses.fields(value)] if dataclasses.is_dataclass(type(value)) else []


def fields(class_or_instance: Any) -> tuple[dataclasses.Field[Any], ...]:
    """dataclasses.fields, extended to records."""
    record = class_or_instance if isinstance(class_or_instance, type) else type(class_or_instance)
    if not issubclass(record, Record):
        return dataclasses.fields(class_or_instance)
    found: list[dataclasses.Field[Any]] = []
    for name, (annotation, options, _) in record._declared.items():
        # a mutable default would be shared by all documents
        own = options.default is not ABSENT and options.default.__class__.__hash__ is not None
        field: Any = dataclasses.field(default=options.default if own else dataclasses.MISSING)
        field.name = name
        field.type = annotation
        found.append(field)
    charge_items(len(found))
    return tuple(found)


COPY: Final[dict[str, object]] = {"copy": copy, "deepcopy": deepcopy}
