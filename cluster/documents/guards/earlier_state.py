"""`EarlierState`: a document's state as it was before the last writes of a command, for read-only code.

A field is rebuilt when the code first reads it. Only the containers on the written paths are copied, and only shallowly. All
other values are shared with the state, so a field is valid until it is written again.

Invariant: neither the state nor the writes are modified.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from cluster.documents.state.journal import ADD, REMOVE, SPLICE, Write
from cluster.documents.state.locations import place
from cluster.documents.state.node import Node, hand_out
from cluster.documents.state.patches.differences import part_type
from cluster.documents.state.root import FieldSpec
from cluster.documents.state.types import StateType
from cluster.documents.state.values.dicts import Dict, DictType
from cluster.documents.state.values.lists import List, ListType
from cluster.documents.state.values.record import Record, RecordType, new_record
from cluster.documents.state.values.sets import OrderedSet
from cluster.documents.state.values.table import Table, TableType
from cluster.documents.state.values.text import Text, TextType


class EarlierState:
    """A proxy for a document's state that undoes some committed writes.

    fields: the names of the fields that they wrote.
    """

    __slots__ = ("_root", "_specs", "_values", "_writes", "fields")

    _root: Any

    def __init__(self, specs: Mapping[str, FieldSpec], writes: list[Write]) -> None:
        self._specs = specs
        self._writes = writes
        self._values: dict[str, Any] = {}
        self.fields = frozenset(str(write[1][0]) for write in writes)

    def run(self, document: Any, action: Callable[[], bool]) -> bool:
        """Run code with this proxy in front of the document's root. The caller restores the root."""
        self._root = document._moot_root
        document._moot_root = self
        return action()

    def get(self, name: str) -> Any:
        """A field's earlier value."""
        value = self._root.get(name)
        if name not in self.fields:
            return value
        if name not in self._values:
            writes = [write for write in self._writes if write[1][0] == name]
            self._values[name] = _value_before(self._specs[name].type, value, writes)
        return hand_out(self._values[name], value._lifetime if isinstance(value, Node) else None)

    def set(self, name: str, value: object) -> None:
        """Always raises, because the journal is read-only during a read."""
        self._root.set(name, value)


def _value_before(kind: StateType, value: Any, writes: list[Write]) -> Any:
    """Return a field's value before these writes to it, which must be its last. Raises AttributeError if it was not set."""
    copies: dict[int, Any] = {}
    for write in reversed(writes):
        value = _undone(kind, value, write, 1, copies)
    for copy in copies.values():
        if isinstance(copy, Dict | Table):
            copy._restore_order()
    return value


def _undone(kind: StateType, value: Any, write: Write, depth: int, copies: dict[int, Any]) -> Any:
    """Return the value at `depth` of a write's path as it was before that write.

    copies: the containers that may be modified, by id.
    """
    operation, path, _, plain, old = write
    if depth == len(path):
        if operation == ADD:
            raise AttributeError(f"field {path[0]!r} has not been set")
        if operation != SPLICE:
            return _thawed(kind, old)
        at, _, inserted = plain
        text = value._content()
        return Text(text[:at] + old[0] + text[at + len(inserted) :])

    kind = kind.without_none
    if id(value) not in copies:
        value = _shallow_copy(kind, value)
        copies[id(value)] = value

    if isinstance(value, OrderedSet):
        _undo_in_set(value, write)
        return value

    parts: Any = value.__dict__ if isinstance(value, Record) else value._items
    key = _key_of(kind, path[depth])
    inner = part_type(kind, str(path[depth]))
    if depth + 1 < len(path) or operation not in (ADD, REMOVE):
        parts[key] = _undone(inner, parts[key], write, depth + 1, copies)
    elif operation == ADD:
        del parts[key]
        return value
    elif isinstance(value, List):
        parts.insert(key, _thawed(inner, old))
    else:
        removed, sequence = old
        parts[key] = _thawed(inner, removed)
        value._order[key] = sequence
    place(parts[key], value, key)
    return value


def _undo_in_set(values: OrderedSet[Any], write: Write) -> None:
    operation, path, _, _, old = write
    if operation == ADD:
        values._items.popitem()
        return
    items = list(values._items)
    items.insert(int(path[-1]), old)
    values._items = dict.fromkeys(items)


def _key_of(kind: StateType, step: Any) -> Any:
    if isinstance(kind, TableType):
        return kind.key_of(step)
    if isinstance(kind, DictType):
        return kind.key.from_wire_key(step)
    return step


def _shallow_copy(kind: Any, value: Any) -> Any:
    if isinstance(value, Record):
        record = new_record(type(value))
        record.__dict__.update(value.__dict__)
        return record
    copy = kind.empty()
    copy._items = value._items.copy()
    if isinstance(value, Dict | Table) and value._order is not None:
        copy._order = value._order.copy()
    return copy


def _thawed(kind: StateType, snapshot: Any) -> Any:
    """Return a detached value with the contents of a snapshot (see `node.snapshot`)."""
    if kind.leaf or snapshot is None:
        return snapshot

    kind = kind.without_none
    if isinstance(kind, RecordType):
        record = new_record(kind.record)
        record.__dict__.update({name: _thawed(kind.fields[name], part) for name, part in snapshot.items()})
        return record
    if isinstance(kind, ListType):
        return List(kind, [_thawed(kind.item, item) for item in snapshot])
    if isinstance(kind, DictType | TableType):
        entries, order = snapshot
        items = {key: _thawed(part_type(kind, ""), entry) for key, entry in entries.items()}
        keyed = Table(kind, items) if isinstance(kind, TableType) else Dict(kind, items)
        keyed._order = order
        return keyed
    if isinstance(kind, TextType):
        return Text("".join(snapshot))
    return kind.admit(snapshot)  # the values of a set, or the number of a tally
