"""`EarlierState`: a document's state as it was before the last writes of a command, for read-only code.

A field is rebuilt from the command's `History` when the code first reads it. Only the containers on the written paths are
copied, and only shallowly. All other values are shared with the state, so a field is valid until it is written again. The
earlier states of one command share the fields that are equal in them.

Invariant: neither the state nor the writes are modified.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Mapping
from typing import Any, Final

from cluster.documents.meter import CHECKED_PER_STEP, ITEMS_PER_STEP, paced, uncounted
from cluster.documents.state.journal import ADD, REMOVE, SPLICE, Path, Write
from cluster.documents.state.locations import WRITTEN_SHIFT, place
from cluster.documents.state.node import Node, hand_out, snapshot
from cluster.documents.state.patches.differences import part_type
from cluster.documents.state.root import FieldSpec, StateRoot
from cluster.documents.state.types import StateType
from cluster.documents.state.values.dicts import Dict, DictType
from cluster.documents.state.values.lists import List, ListType
from cluster.documents.state.values.record import Record, RecordType, new_record, record_type_of
from cluster.documents.state.values.sets import OrderedSet
from cluster.documents.state.values.table import Table, TableType
from cluster.documents.state.values.text import Text, TextType

REBUILT_MAX: Final = 32
"""The most versions of one field that a history retains, which is one for each event of a command."""
UNDO_STEPS: Final = 4
"""The steps for undoing a write, per level of its path."""


class History:
    """The writes of one command, from which it rebuilds earlier values. A `start` is the number of writes that are not undone.

    writes_since: returns the writes from a start on. The command may still be adding to them.
    pay: charges steps to the running code.
    """

    __slots__ = ("_by_entry", "_by_field", "_pay", "_rebuilt", "_specs", "_writes", "_writes_since")

    def __init__(
        self, specs: Mapping[str, FieldSpec], writes_since: Callable[[int], list[Write]], pay: Callable[[int], None]
    ) -> None:
        self._specs = specs
        self._writes_since = writes_since
        self._pay = pay
        self._writes: list[Write] = []
        self._by_field: dict[str, list[int]] = {}
        """The positions in `_writes` of the writes to each field."""
        self._by_entry: dict[Path, list[int]] = {}
        """The same positions, by the first two steps of the path. A write that replaces a field has only one."""
        self._rebuilt: dict[str, dict[tuple[int, int], Any]] = {}
        """By field, and by the range of its writes that were undone."""

    def fields_written(self, start: int) -> frozenset[str]:
        """Return the names of the fields that were written since a start."""
        self._catch_up()
        return frozenset(name for name, positions in self._by_field.items() if positions[-1] >= start)

    def has_written(self, path: Path, start: int) -> bool:
        """Return whether the entry of a table or dictionary, or else the field, that holds a path was written since a start."""
        self._catch_up()
        if self._is_in_entry(path):
            found = [self._by_entry.get(path[:1]), self._by_entry.get(path[:2])]
        else:
            found = [self._by_field.get(str(path[0]))]
        return any(positions[-1] >= start for positions in found if positions)

    def field_before(self, name: str, value: Any, start: int) -> Any:
        """Return the earlier value of a field, given its current one. Raises AttributeError if it was not set."""
        self._catch_up()
        positions = self._by_field.get(name, [])
        first = bisect_left(positions, start)
        if first == len(positions):
            return value

        rebuilt = self._rebuilt.setdefault(name, {})
        key = first, len(positions)
        if key not in rebuilt:
            if len(rebuilt) == REBUILT_MAX:
                del rebuilt[next(iter(rebuilt))]
            writes = [self._writes[position] for position in positions[first:]]
            rewind = _Rewind()
            with uncounted():
                rebuilt[key] = rewind.value_before(self._specs[name].type, value, writes, 1)
            self._pay(rewind.steps)
        return rebuilt[key]

    def record_before(self, root: StateRoot, path: Path, start: int) -> Record:
        """Return the record that was at a path. Raises LookupError if there was none."""
        self._catch_up()
        name = str(path[0])
        kind = self._specs[name].type
        if self._is_in_entry(path):
            value = self._entry_before(root, path[:2], start)
            kind = part_type(kind, "")
            steps = path[2:]
        else:
            value = self.field_before(name, root.raw(name), start)
            steps = path[1:]

        for step in steps:
            if value is None:
                break
            value = _parts_of(value)[_key_of(kind.without_none, step)]
            kind = part_type(kind, str(step))
        if not isinstance(value, Record):
            raise LookupError(path)
        return value

    def _entry_before(self, root: StateRoot, path: Path, start: int) -> Any:
        """Return the earlier value of one entry of a field. The cost does not depend on the number of entries."""
        name = str(path[0])
        kind = self._specs[name].type.without_none
        inner = part_type(kind, "")
        key = _key_of(kind, path[1])
        writes, ending = self._writes_in_entry(path, start)

        rewind = _Rewind()
        with uncounted():
            value = root.raw(name)._items[key] if ending is None else rewind.thaw(inner, _entry_ended_by(ending, key))
            value = rewind.value_before(inner, value, writes, 2)
        self._pay(rewind.steps)
        return value

    def _writes_in_entry(self, path: Path, start: int) -> tuple[list[Write], Write | None]:
        """Return the writes inside an entry since a start, up to the first that replaces or removes it, and that write."""
        replacements = self._by_entry.get(path[:1], [])
        first = bisect_left(replacements, start)
        end = replacements[first] if first < len(replacements) else len(self._writes)

        positions = self._by_entry.get(path, [])
        inside: list[Write] = []
        for at in range(bisect_left(positions, start), bisect_left(positions, end)):
            write = self._writes[positions[at]]
            if write[1] == path:
                return inside, write
            inside.append(write)
        return inside, self._writes[end] if end < len(self._writes) else None

    def _is_in_entry(self, path: Path) -> bool:
        return len(path) > 1 and isinstance(self._specs[str(path[0])].type.without_none, DictType | TableType)

    def _catch_up(self) -> None:
        for write in paced(self._writes_since(len(self._writes))):
            path = write[1]
            self._by_field.setdefault(str(path[0]), []).append(len(self._writes))
            self._by_entry.setdefault(path[:2], []).append(len(self._writes))
            self._writes.append(write)


def _entry_ended_by(write: Write, key: Any) -> Any:
    """Return the snapshot of an entry from a write that replaced or removed it or its field. Raises KeyError if it has none."""
    operation, path, _, _, old = write
    if old is None:
        raise KeyError(key)
    if len(path) == 1:
        return old[0][key]
    return old[0] if operation == REMOVE else old


class EarlierState:
    """A proxy for a document's state that undoes the writes of a command, except for the first `start`."""

    __slots__ = ("_history", "_root", "_start")

    _root: Any

    def __init__(self, history: History, start: int) -> None:
        self._history = history
        self._start = start

    @property
    def fields(self) -> frozenset[str]:
        """The names of the fields that the undone writes changed."""
        return self._history.fields_written(self._start)

    def run(self, document: Any, action: Callable[[], bool]) -> bool:
        """Run code with this proxy in front of the document's root."""
        self._root = document._moot_root
        document._moot_root = self
        try:
            return action()
        finally:
            document._moot_root = self._root

    def get(self, name: str) -> Any:
        """A field's earlier value."""
        value = self._root.get(name)
        earlier = self._history.field_before(name, value, self._start)
        return hand_out(earlier, value._lifetime if isinstance(value, Node) else None)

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
    """Undoes the writes to one value, on copies of the containers that they changed.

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

    def value_before(self, kind: StateType, value: Any, writes: list[Write], depth: int) -> Any:
        """Return the value at `depth` of the paths of its last writes, as it was before them.

        Raises AttributeError if it is a field that was not set.
        """
        for write in paced(writes[::-1]):
            value = self._undone(kind, value, write, depth)
        for keyed in self._disordered.values():
            self.steps += len(keyed._items)
            keyed._restore_order()
        for key, values in self._sets.items():
            self._copies[key]._items = dict.fromkeys(values)
        return value

    def _undone(self, kind: StateType, value: Any, write: Write, depth: int) -> Any:
        """Return the value at `depth` of a write's path as it was before that write."""
        operation, path, _, plain, old = write
        self.steps += UNDO_STEPS
        if depth == len(path):
            if operation == ADD:
                raise AttributeError(f"field {path[0]!r} has not been set")
            if operation != SPLICE:
                return self.thaw(kind, old)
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

        parts = _parts_of(value)
        key = _key_of(kind, path[depth])
        inner = part_type(kind, str(path[depth]))
        if depth + 1 < len(path) or operation not in (ADD, REMOVE):
            parts[key] = self._undone(inner, parts[key], write, depth + 1)
        elif operation == ADD:
            del parts[key]
            return value
        elif isinstance(value, List):
            parts.insert(key, self.thaw(inner, old))
        else:
            removed, sequence = old
            parts[key] = self.thaw(inner, removed)
            if id(value) not in self._disordered:
                self._disordered[id(value)] = value
                value._order = value._order.copy()
            value._order[key] = sequence
        place(parts[key], value, key)
        return value

    def thaw(self, kind: StateType, contents: Any) -> Any:
        """Return a value with the contents of a snapshot, and count its steps."""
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


def _parts_of(value: Any) -> Any:
    return value.__dict__ if isinstance(value, Record) else value._items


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
