"""`EarlierState`: a document's state as it was before the last writes of a command, for read-only code.

A field is rebuilt when the code first reads it. Only the containers on the written paths are copied, and only shallowly. All
other values are shared with the state, so a field is valid until it is written again. The earlier states of one command share
the fields that are equal in them. Rebuilding counts toward the steps of the read that causes it, but not toward its limit.

Invariant: neither the state nor the writes are modified.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from cluster.documents.meter import CHECKED_PER_STEP, ITEMS_PER_STEP, METER, charge, uncounted
from cluster.documents.state.journal import ADD, REMOVE, SPLICE, Write
from cluster.documents.state.locations import WRITTEN_SHIFT, place
from cluster.documents.state.node import Node, hand_out, snapshot
from cluster.documents.state.patches.differences import part_type
from cluster.documents.state.root import FieldSpec
from cluster.documents.state.types import StateType
from cluster.documents.state.values.dicts import Dict, DictType
from cluster.documents.state.values.lists import List, ListType
from cluster.documents.state.values.record import Record, RecordType, new_record, record_type_of
from cluster.documents.state.values.sets import OrderedSet
from cluster.documents.state.values.table import Table, TableType
from cluster.documents.state.values.text import Text, TextType


class EarlierState:
    """A proxy for a document's state that undoes some committed writes.

    rebuilt: the cache that the earlier states of one command share, by field and by the number of its undone writes.
    fields: the names of the fields that the writes changed.
    """

    __slots__ = ("_rebuilt", "_root", "_specs", "_writes", "fields")

    _root: Any

    def __init__(self, specs: Mapping[str, FieldSpec], writes: list[Write], rebuilt: dict[tuple[str, int], Any]) -> None:
        self._specs = specs
        self._rebuilt = rebuilt
        self._writes: dict[str, list[Write]] = {}
        for write in writes:
            self._writes.setdefault(str(write[1][0]), []).append(write)
        self.fields = frozenset(self._writes)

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
        writes = self._writes[name]
        key = name, len(writes)
        if key not in self._rebuilt:
            rewind = _Rewind()
            with uncounted():
                self._rebuilt[key] = rewind.value_before(self._specs[name].type, value, writes)
            METER.grant(rewind.steps)
            charge(rewind.steps)
        return hand_out(self._rebuilt[key], value._lifetime if isinstance(value, Node) else None)

    def set(self, name: str, value: object) -> None:
        """Always raises, because the journal is read-only during a read."""
        self._root.set(name, value)


def current_version(record: Record) -> Record:
    """Return a detached copy of a record, which may hold tables. It costs no steps."""
    return version_of(record, snapshot(record))


def version_of(record: Record, contents: Any) -> Record:
    """Return a detached copy of a record as it was when a snapshot was taken. It costs no steps."""
    with uncounted():
        version: Record = _thawed(record_type_of(type(record)), contents)
    return version


class _Rewind:
    """Undoes the writes to one field, on copies of the containers that they changed.

    steps: the cost of the work so far.
    """

    __slots__ = ("_copies", "_disordered", "_sets", "steps")

    def __init__(self) -> None:
        self.steps = 0
        self._copies: dict[int, Any] = {}
        """The containers that may be modified, by id."""
        self._disordered: dict[int, Dict[Any, Any] | Table[Any]] = {}
        """Those that have regained a removed key, by id."""
        self._sets: dict[int, list[Any]] = {}
        """The values of the sets among the copies, by id."""

    def value_before(self, kind: StateType, value: Any, writes: list[Write]) -> Any:
        """Return a field's value before these writes to it, which must be its last. Raises AttributeError if it was not set."""
        for write in reversed(writes):
            value = self._undone(kind, value, write, 1)
        for keyed in self._disordered.values():
            self.steps += len(keyed._items)
            keyed._restore_order()
        for key, values in self._sets.items():
            self._copies[key]._items = dict.fromkeys(values)
        return value

    def _undone(self, kind: StateType, value: Any, write: Write, depth: int) -> Any:
        """Return the value at `depth` of a write's path as it was before that write."""
        operation, path, _, plain, old = write
        self.steps += 1
        if depth == len(path):
            if operation == ADD:
                raise AttributeError(f"field {path[0]!r} has not been set")
            if operation != SPLICE:
                return self._thaw(kind, old)
            at, _, inserted = plain
            text = value._content()
            self.steps += len(text) // CHECKED_PER_STEP
            return Text(text[:at] + old[0] + text[at + len(inserted) :])

        kind = kind.without_none
        if id(value) not in self._copies:
            value = self._copy(kind, value)

        if isinstance(value, OrderedSet):
            values = self._sets[id(value)]
            if operation == ADD:
                values.pop()
            else:
                values.insert(int(path[-1]), old)
            return value

        parts: Any = value.__dict__ if isinstance(value, Record) else value._items
        key = _key_of(kind, path[depth])
        inner = part_type(kind, str(path[depth]))
        if depth + 1 < len(path) or operation not in (ADD, REMOVE):
            parts[key] = self._undone(inner, parts[key], write, depth + 1)
        elif operation == ADD:
            del parts[key]
            return value
        elif isinstance(value, List):
            parts.insert(key, self._thaw(inner, old))
        else:
            removed, sequence = old
            parts[key] = self._thaw(inner, removed)
            if id(value) not in self._disordered:
                self._disordered[id(value)] = value
                value._order = value._order.copy()
            value._order[key] = sequence
        place(parts[key], value, key)
        return value

    def _thaw(self, kind: StateType, contents: Any) -> Any:
        value = _thawed(kind, contents)
        if isinstance(value, Node):
            self.steps += kind.size(value) >> WRITTEN_SHIFT
        return value

    def _copy(self, kind: Any, value: Any) -> Any:
        """Return a shallow copy that may be modified."""
        copy: Any
        if isinstance(value, Record):
            copy = new_record(type(value))
            copy.__dict__.update(value.__dict__)
        else:
            self.steps += len(value._items) // ITEMS_PER_STEP
            copy = kind.empty()
            if isinstance(value, OrderedSet):
                self._sets[id(copy)] = list(value._items)
            else:
                copy._items = value._items.copy()
            if isinstance(value, Dict | Table):
                copy._order = value._order
        self._copies[id(copy)] = copy
        return copy


def _key_of(kind: StateType, step: Any) -> Any:
    if isinstance(kind, TableType):
        return kind.key_of(step)
    if isinstance(kind, DictType):
        return kind.key.from_wire_key(step)
    return step


def _thawed(kind: StateType, contents: Any) -> Any:
    """Return a detached value with the contents of a snapshot (see `node.snapshot`)."""
    if kind.leaf or contents is None:
        return contents

    kind = kind.without_none
    if isinstance(kind, RecordType):
        record = new_record(kind.record)
        record.__dict__.update({name: _thawed(kind.fields[name], part) for name, part in contents.items()})
        return record
    if isinstance(kind, ListType):
        return List(kind, [_thawed(kind.item, item) for item in contents])
    if isinstance(kind, DictType | TableType):
        entries, order = contents
        items = {key: _thawed(part_type(kind, ""), entry) for key, entry in entries.items()}
        keyed = Table(kind, items) if isinstance(kind, TableType) else Dict(kind, items)
        keyed._order = order
        return keyed
    if isinstance(kind, TextType):
        return Text("".join(contents))
    return kind.admit(contents)  # the values of a set, or the number of a tally
