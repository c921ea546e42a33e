"""Runs the hooks of the records in decoded input: `__post_init__`, and an `__init__` that the author wrote.

Decoding itself runs no author code, because a leader decodes a payload before the gate and without a budget, and because the
same decoders read stored values. Hooks are therefore a separate pass, within the command or read that receives the input.

Invariant: a stored value never passes through here, because a hook may change it. Inner records come before outer ones, as when
code constructs them.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from cluster.documents.meter import charge, paced
from cluster.documents.state.node import clone, set_parent, set_slot
from cluster.documents.state.types import StateType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.nested_types import inner_types, types_within
from cluster.documents.state.values.record import Event, Record, RecordType


def has_own_constructor(kind: RecordType) -> bool:
    """Whether the author wrote the `__init__` of a record or of one of its bases."""
    return kind.record.__init__ not in (Record.__init__, Event.__init__)


def hooked_records(kind: StateType) -> tuple[RecordType, ...]:
    """Return the record types with a hook that can occur in a value of this type."""
    first = _record_in(kind)
    if first is None:
        return ()
    if first.hooked is None:
        within = types_within([first], lambda outer: () if _record_in(outer) is None else inner_types(outer))
        records = [each for each in within if isinstance(each, RecordType)]
        first.hooked = tuple(each for each in records if each.finishes or has_own_constructor(each))
    return first.hooked


def run_hooks(kind: StateType, value: Any) -> None:
    """Run the hooks in a decoded value, which they may modify. Charges steps, and raises whatever a hook raises."""
    if value is None:
        return
    charge(1)
    kind = kind.without_none
    if isinstance(kind, ListType):
        _run_for_each(kind.item, value._items)
    elif isinstance(kind, DictType):
        _run_for_each(kind.value, value._items.values())
    elif isinstance(kind, RecordType):
        for name in kind.parts:
            if hooked_records(kind.fields[name]):
                run_hooks(kind.fields[name], value.__dict__[name])
        if has_own_constructor(kind):
            _construct_again(value)
        elif kind.finishes:
            value.__post_init__()


def _run_for_each(kind: StateType, values: Iterable[Any]) -> None:
    for value in paced(list(values)):
        run_hooks(kind, value)


def _construct_again(record: Any) -> None:
    """Call a record's `__init__` with its fields as keyword arguments. The record keeps its place in its container."""
    parent = record._parent
    slot = record._slot
    fields = {name: clone(value) for name, value in record.__dict__.items()}
    record.__init__(**fields)
    set_parent(record, parent)
    set_slot(record, slot)


def _record_in(kind: StateType) -> RecordType | None:
    """Return the type of the outermost records in a value. Immutable types and sets hold none, and input has no tables."""
    kind = kind.without_none
    if isinstance(kind, ListType):
        return _record_in(kind.item)
    if isinstance(kind, DictType):
        return _record_in(kind.value)
    return kind if isinstance(kind, RecordType) else None
