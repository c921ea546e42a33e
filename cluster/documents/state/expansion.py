"""Measures what declared defaults would add to a client's JSON, without building any value.

`{}` has two bytes, but stands for a record with all its defaults. A limit on the input alone therefore bounds nothing.

Invariant: a measurement never exceeds what `from_json` really adds, so no input is rejected for a size that it does not have.
Measuring takes time in proportion to the input. It happens before a command is logged, so it never affects a replay.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import repeat
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary

from cluster.documents import canonical_json
from cluster.documents.meter import ALLOWANCE_PER_STEP, METER, paced
from cluster.documents.runtime import Settings
from cluster.documents.state.blob_store import sent_form
from cluster.documents.state.json_coercion import coerce_json, item_type
from cluster.documents.state.types import MembersType, StateType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.nested_types import inner_types
from cluster.documents.state.values.scalars import EnumType
from cluster.documents.state.values.table import TableType
from cluster.documents.state.values.tuples import FixedTupleType, TupleType
from cluster.errors import InvalidPayload, TooLarge


class Expansion(NamedTuple):
    """What defaults add to a value: the steps to decode them, and the bytes of their JSON."""

    steps: int
    size: int


NOTHING: Final = Expansion(0, 0)
SLIGHT: Final = Expansion(steps=8 * 1024, size=64 * 1024)
"""An expansion that takes a few milliseconds at most, so that anyone may cause it."""
BYTES_MAX: Final = 64 * 1024 * 1024
"""Nodes exchange no larger message."""
UNMETERED_MAX: Final = Expansion(Settings().steps_max * (1 + ALLOWANCE_PER_STEP), BYTES_MAX)
"""The limit where defaults cost no steps. It is that of a message under the default budget."""
_KEY_DEPTH_MAX: Final = 32
_SHORT_NAME: Final = 32
"""A client may send an Enum's value in place of its name. Longer names count like defaults."""

Typed = tuple[StateType | None, Any]
"""Decoded JSON with its declared type, or with None if it has none."""
_END: Final[Typed] = (None, object())
_CONTAINERS: Final = (dict, list, tuple)


class _Defaults(NamedTuple):
    """The costs of a type's defaults, by field name or tuple position, and their sum."""

    each: dict[str | int, Expansion]
    total: Expansion


_defaults: Final[WeakKeyDictionary[StateType, _Defaults]] = WeakKeyDictionary()
_growths: Final[WeakKeyDictionary[StateType, Expansion]] = WeakKeyDictionary()


def limit_for(steps_max: int) -> Expansion:
    """Return the limit for a command with this budget, which could not decode more even with its whole allowance."""
    return Expansion(steps_max * (1 + ALLOWANCE_PER_STEP), BYTES_MAX)


def safe_bytes(kinds: Iterable[StateType], limit: Expansion, empty_bytes: int = 2) -> int:
    """Return a size below which no input of these types exceeds a limit, so that it need not be measured.

    empty_bytes: the size of an empty object in the input's encoding.
    """
    growth = _largest(map(_growth, kinds))
    counts = [allowed // each for allowed, each in zip(limit, growth, strict=True) if each]
    if not counts:
        return sys.maxsize
    return min(counts) * empty_bytes


def exceeds(values: Iterable[Typed], limit: Expansion) -> bool:
    """Return whether defaults add more than `limit` to these values, in their JSON or plain form.

    Parts that do not match their type add nothing.
    """
    steps_left, size_left = limit
    pending = [iter(values)]
    while pending and steps_left >= 0 and size_left >= 0:
        declared, value = next(pending[-1], _END)
        if value is _END[1]:
            pending.pop()
        elif declared is not None:
            kind = declared.without_none
            if isinstance(kind, EnumType):
                size_left -= _name_size(kind, value)
            elif isinstance(value, _CONTAINERS):
                steps, size = _omitted(kind, value)
                steps_left -= steps
                size_left -= size
                if value:
                    pending.append(_parts(kind, value))
    return bool(pending)


def check(what: str, values: Iterable[Typed], limit: Expansion) -> None:
    """Raise TooLarge if defaults would add more than `limit` to the values."""
    if exceeds(values, limit):
        raise TooLarge(
            f"the defaults of omitted fields would add more than {limit.steps:,} steps or {limit.size:,} bytes to {what}: "
            "send fewer records at once",
            limit="expansion_max",
        )


def _omitted(kind: StateType, value: Any) -> Expansion:
    """Return the cost of the defaults that one object or array takes. Subtracting visits only the members that were sent."""
    expected = MembersType if isinstance(value, dict) else FixedTupleType
    if not isinstance(kind, expected):
        return NOTHING

    defaults = _defaults_of(kind)
    steps, size = defaults.total
    sent = value if isinstance(value, dict) else range(len(value))
    for member in sent:
        given = defaults.each.get(member, NOTHING)
        steps -= given.steps
        size -= given.size
    return Expansion(steps, size)


def _parts(kind: StateType, value: Any) -> Iterator[Typed]:
    """Yield the members or elements of a value with their types."""
    if not isinstance(value, dict):
        yield from ((item_type(kind, index), each) for index, each in enumerate(paced(value)))
    elif isinstance(kind, MembersType):
        yield from zip(map(kind.fields.get, value), value.values(), strict=True)
    elif isinstance(kind, TableType):
        yield from zip(repeat(kind.row), value.values())
    elif isinstance(kind, DictType):
        yield from zip(repeat(kind.value), value.values())
        keys: Iterable[Any] = value
        if isinstance(kind.key, TupleType | FixedTupleType):
            keys = map(_tuple_key, value)
        yield from zip(repeat(kind.key), keys)


def _name_size(kind: EnumType, value: Any) -> int:
    """Return the size of the long name that replaces a member's value, or 0."""
    if _growth(kind) != NOTHING:
        with suppress(TypeError, ValueError):
            name = coerce_json(kind, value)
            if isinstance(name, str) and name != value:
                return max(0, len(name) - _SHORT_NAME)
    return 0


def _tuple_key(name: object) -> object:
    """Decode the array in a member name. The plain form already has a tuple there."""
    if isinstance(name, str):
        with suppress(InvalidPayload, TooLarge):
            return canonical_json.parse_value(name.encode(errors="replace"), depth_max=_KEY_DEPTH_MAX, exact=False)
    return name


def _growth(root: StateType) -> Expansion:
    """Return the most that any one value within this type grows by. Types can be recursive and shared, so each counts once."""
    if root not in _growths:
        seen = {root}
        pending = [root]
        while pending:
            kind = pending.pop()
            inner = set(inner_types(kind))
            if isinstance(kind, DictType):
                inner.add(kind.key)
            pending += inner - seen
            seen |= inner
        _growths[root] = _largest(map(_own_growth, seen))
    return _growths[root]


def _own_growth(kind: StateType) -> Expansion:
    """Return the most that one value of this type grows by, apart from the values in it."""
    if isinstance(kind, EnumType) and kind.by_name:
        return Expansion(0, max([0, *(len(str(name)) - _SHORT_NAME for name in kind.members)]))
    if isinstance(kind, MembersType | FixedTupleType):
        return _defaults_of(kind).total
    return NOTHING


def _largest(expansions: Iterable[Expansion]) -> Expansion:
    steps, sizes = zip(NOTHING, *expansions, strict=True)
    return Expansion(max(steps), max(sizes))


def _defaults_of(kind: StateType) -> _Defaults:
    found = _defaults.get(kind)
    if found is None:
        each: dict[str | int, Expansion] = {}
        if isinstance(kind, MembersType):
            for name, default in kind.defaults.items():
                each[name] = _cost(kind.fields[name], default, label=canonical_json.encode(name) + b":")
        elif isinstance(kind, FixedTupleType):
            for index, default in enumerate(kind.defaults, len(kind.items) - len(kind.defaults)):
                each[index] = _cost(kind.items[index], default, label=b"")
        total = Expansion(sum(cost.steps for cost in each.values()), sum(cost.size for cost in each.values()))
        found = _Defaults(each, total)
        _defaults[kind] = found
    return found


def _cost(kind: StateType, default: Any, label: bytes) -> Expansion:
    """Return the cost of one default, without the comma before it, which the first member lacks."""
    assert not METER.runs, "the result is cached, so a command that computed it would differ between replicas"
    try:
        value = sent_form(kind)(kind.admit(default))
    except (TypeError, ValueError):  # it must fail only the input that omits this field
        return NOTHING
    steps = canonical_json.conversion_steps([value]) - canonical_json.ARRAY_STEPS
    return Expansion(steps, len(label) + len(canonical_json.encode(value)))
