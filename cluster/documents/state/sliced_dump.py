"""`SlicedDump`: encodes a large state a slice at a time, while commands keep changing it.

A MessagePack map or array is a header followed by its elements, so a container can be encoded in runs of adjacent elements.
A write discards the run that its path leads to, and a later slice encodes that run again, as in the pre-copy phase of a live
migration. The result is therefore the state at the end, and no older version of any value has to be kept.

Work is measured by weight: a plain scalar weighs 1, and other values weigh more according to the time that encoding takes.

Invariant: the parts that `finish` returns are the same bytes as `StateRoot.dump`, whatever ran between the slices.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

import msgspec

from cluster.documents.paced_msgpack import ARRAY, MAP, header
from cluster.documents.state.journal import ADD, REMOVE, REPLACE, Path, Trail
from cluster.documents.state.node import Node
from cluster.documents.state.root import StateRoot
from cluster.documents.state.types import KeyType, OptionalType, StateType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.lists import ListType
from cluster.documents.state.values.record import RecordType
from cluster.documents.state.values.scalars import ScalarType
from cluster.documents.state.values.sets import OrderedSetType
from cluster.documents.state.values.table import TableType

BYTES_PER_WEIGHT: Final = 32
OBJECT_WEIGHT: Final = 4
"""The weight of a value that must be converted to its plain form, excluding its elements."""
RUNS_PER_SLICE: Final = 32
CATCH_UP_SLICES_MAX: Final = 5
"""A slice also makes up for the runs that writes have discarded, with up to this many times its own work."""
PASSES_MAX: Final = 4
"""Once a dump has encoded this many times the size of the state, the writes are outpacing it, and it finishes at once."""
KEY_MEMORY_BYTES: Final = 170
"""The memory that it takes to find the run of one key."""

_encode = msgspec.msgpack.Encoder().encode


class SlicedDump:
    """A dump in progress. A state has at most one, and its methods may be called only between commands.

    slice_bytes: the most that a slice normally encodes. It encodes fewer bytes of small values, which take longer.
    """

    __slots__ = ("_caught_up", "_fields", "_slice_weight", "_trail", "_work", "root")

    def __init__(self, root: StateRoot, slice_bytes: int) -> None:
        self.root = root
        self._caught_up = False
        self._slice_weight = max(1, slice_bytes // BYTES_PER_WEIGHT)
        self._work = _Work(run_weight=max(2 * OBJECT_WEIGHT, self._slice_weight // RUNS_PER_SLICE))
        self._fields = _Fields({name: root.type_of(name) for name in root.names()})
        self._trail = root._journal.trail = Trail([], [])

    @property
    def memory_bytes(self) -> int:
        """The approximate memory of the runs."""
        return min(self._work.encoded_bytes, self.root.size_bytes()) + KEY_MEMORY_BYTES * self._work.keys

    @property
    def is_ready(self) -> bool:
        """Whether to call `finish`, because the slices have caught up with the writes or are unlikely to."""
        return self._caught_up or self._work.encoded_bytes > PASSES_MAX * self.root.size_bytes()

    def advance(self) -> bool:
        """Encode one slice, and return `is_ready`."""
        work = self._work
        discarded = min(len(self._trail.writes) * work.run_weight, CATCH_UP_SLICES_MAX * self._slice_weight)
        self._spend(self._slice_weight + discarded)
        return self.is_ready

    def finish(self) -> list[bytes]:
        """Encode whatever remains, and return the current state's dump in parts. This object must not be used afterward."""
        if self._caught_up:  # otherwise much may remain, and a whole dump is several times faster than its runs
            self._spend(math.inf)
        self.root._journal.trail = None
        return self._fields.parts(self.root) if self._caught_up else [self.root.dump()]

    def _spend(self, weight: float) -> None:
        journal = self.root._journal
        trail = self._trail
        assert journal.trail is trail, "the dump has missed writes"
        assert not journal.active, "a command is running"
        for operation, path, *_ in trail.writes:
            self._fields.discard(operation, path)
        for node in trail.touched:
            if path := _path_of(node):
                self._fields.discard(REPLACE, path)
        trail.writes.clear()
        trail.touched.clear()
        self._work.left = weight
        self._caught_up = self._fields.advance(self.root, self._work)


@dataclass(slots=True)
class _Work:
    """The weight that a run may have, the weight that is left of the current slice, and the totals of all slices."""

    run_weight: int
    left: float = 0
    encoded_bytes: int = 0
    keys: int = 0


class _Encoding(ABC):
    """The partial encoding of a value that is too heavy for one run."""

    @abstractmethod
    def discard(self, operation: int, path: Path) -> None:
        """Discard what a write has outdated. `path` is relative to the value, and not empty."""

    @abstractmethod
    def advance(self, value: Any, work: _Work) -> bool:
        """Encode until the slice is used up. Return whether the encoding is complete."""

    @abstractmethod
    def parts(self, value: Any) -> list[bytes]:
        """Return the pieces of a complete encoding."""


class _Fields(_Encoding):
    """The encoding of the root or of a record. Only its heavy fields are encoded in advance."""

    def __init__(self, types: dict[str, StateType]) -> None:
        self._types = types
        self._heavy: dict[str | int, _Encoding] = {}

    @staticmethod
    def _members(value: Node) -> list[tuple[str, Any]]:
        return sorted(value._values.items()) if isinstance(value, StateRoot) else list(value.__dict__.items())

    def discard(self, operation: int, path: Path) -> None:
        if len(path) == 1:
            self._heavy.pop(path[0], None)
        elif path[0] in self._heavy:
            self._heavy[path[0]].discard(operation, path[1:])

    def advance(self, value: Any, work: _Work) -> bool:
        for name, member in self._members(value):
            if inner := self._heavy.get(name) or _encoding_if_heavy(self._types[name], member, work):
                self._heavy[name] = inner
                if not inner.advance(member, work):
                    return False
        return True

    def parts(self, value: Any) -> list[bytes]:
        members = self._members(value)
        parts = [header(MAP, len(members))]
        for name, member in members:
            parts.append(_encode(name))
            parts += self._heavy[name].parts(member) if name in self._heavy else [_encode(self._types[name].to_plain(member))]
        return parts


@dataclass(slots=True)
class _Run:
    """Adjacent elements of a container.

    keys: in a map, their keys by path step.
    parts: their encoding, or None if it is missing.
    inner: set if the run is a single heavy element.
    """

    count: int
    keys: dict[str | int, Any] = field(default_factory=dict)
    parts: list[bytes] | None = None
    inner: _Encoding | None = None

    def discard(self, operation: int, below: Path) -> None:
        """Account for a write to an element, or to the path `below` it."""
        self.parts = None
        if not below:
            self.inner = None
            self.count += (operation == ADD) - (operation == REMOVE)
        elif self.inner is not None:
            self.inner.discard(operation, below)


class _Container(_Encoding):
    """The encoding of a container, as runs that cover a prefix of its elements."""

    def __init__(self, markers: tuple[int, bytes, bytes], element: StateType) -> None:
        self._markers = markers
        self._element = element
        self._runs: list[_Run] = []

    def _advance(self, items: Any, work: _Work) -> bool:
        runs = self._runs
        index = 0
        start = 0
        while index < len(runs) or start < len(items):
            if index == len(runs):
                runs.append(self._next_run(items, len(items) - start, work))
            if runs[index].parts is None and not (work.left > 0 and self._encode_run(items, index, start, work)):
                return False
            start += runs[index].count
            index += 1
        assert start == len(items), "the runs cover each element once"
        return True

    def _encode_run(self, items: Any, index: int, start: int, work: _Work) -> bool:
        """Encode the run at `index`, after splitting it if it is too heavy. Return whether it is complete."""
        run = self._runs[index]
        weight = 0
        values = self._values(items, run, start, min(run.count, work.run_weight))
        if values and run.inner is None:
            count, weight = _fitting(self._element, values, work.run_weight)
            del values[max(count, 1) :]
            if len(values) < run.count:
                run.count -= len(values)
                run = self._split_off(run, len(values))
                self._runs.insert(index, run)
            if not count:
                run.inner = _encoding_if_heavy(self._element, values[0], work)

        if run.inner is None:
            encoded = self._encode_items(run, map(self._element.to_plain, values))
            run.parts = [encoded]
        elif run.inner.advance(values[0], work):
            encoded = self._encode_items(run, [None])[:-1]  # the key, if there is one
            run.parts = [encoded, *run.inner.parts(values[0])]
        else:
            return False

        work.left -= weight + len(encoded) // BYTES_PER_WEIGHT
        work.encoded_bytes += max(weight, len(encoded))
        return True

    def _encode_items(self, run: _Run, plains: Iterable[Any]) -> bytes:
        return _encode(self._plain(run, plains))[len(header(self._markers, run.count)) :]

    def parts(self, value: Any) -> list[bytes]:
        parts = [header(self._markers, len(value._items))]
        for run in self._runs:
            assert run.parts is not None, "the encoding is complete"
            parts += run.parts
        return parts

    @abstractmethod
    def _next_run(self, items: Any, uncovered: int, work: _Work) -> _Run:
        """Return a run for the first of the `uncovered` elements that follow all runs."""

    @abstractmethod
    def _values(self, items: Any, run: _Run, start: int, count: int) -> list[Any]:
        """Return the first `count` values of a run, which begins at position `start`."""

    @abstractmethod
    def _split_off(self, run: _Run, count: int) -> _Run:
        """Return a new run that takes over the first `count` elements."""

    @abstractmethod
    def _plain(self, run: _Run, plains: Iterable[Any]) -> Any:
        """Return the plain form of a container that has only this run."""


class _Array(_Container):
    """The encoding of a list or a set, whose writes name positions."""

    def __init__(self, element: StateType) -> None:
        super().__init__(ARRAY, element)
        self._cursor = (0, 0)
        """The run of the last write and the position of its first element. The writes of a splice are adjacent."""

    def discard(self, operation: int, path: Path) -> None:
        runs = self._runs
        at = int(path[0])
        (index, start) = self._cursor
        while at < start:
            index -= 1
            start -= runs[index].count
        while index < len(runs) and at >= start + runs[index].count:
            start += runs[index].count
            index += 1
        self._cursor = (index, start)
        if index < len(runs):
            runs[index].discard(operation, path[1:])

    def advance(self, value: Any, work: _Work) -> bool:
        self._cursor = (0, 0)
        return self._advance(value._items if value._moot_is_list else list(value._items), work)

    def _next_run(self, items: Any, uncovered: int, work: _Work) -> _Run:
        return _Run(uncovered)

    def _values(self, items: list[Any], run: _Run, start: int, count: int) -> list[Any]:
        return items[start : start + count]

    def _split_off(self, run: _Run, count: int) -> _Run:
        return _Run(count)

    def _plain(self, run: _Run, plains: Iterable[Any]) -> Any:
        return list(plains)


class _Map(_Container):
    """The encoding of a dict or a table, whose writes name keys. A new key always comes last."""

    def __init__(self, key: KeyType, element: StateType) -> None:
        super().__init__(MAP, element)
        self._key = key
        self._run_of: dict[str | int, _Run] = {}
        self._upcoming: list[Any] = []
        """The keys that follow the runs, as a stack. An iterator would not survive a write."""
        self._removed: set[str | int] = set()
        """The path steps of the keys that were removed since `_upcoming` was filled."""

    def discard(self, operation: int, path: Path) -> None:
        step = path[0]
        run = self._run_of.get(path[0])
        if run is not None:
            run.discard(operation, path[1:])
        if operation == REMOVE and len(path) == 1:
            if run is None:
                self._removed.add(step)
            else:
                del run.keys[step], self._run_of[step]

    def advance(self, value: Any, work: _Work) -> bool:
        return self._advance(value._items, work)

    def _next_run(self, items: Any, uncovered: int, work: _Work) -> _Run:
        if not self._upcoming:
            self._upcoming = list(islice(reversed(items), uncovered))
            self._removed.clear()
        keys = self._upcoming[-work.run_weight :][::-1]
        del self._upcoming[-work.run_weight :]
        work.keys += len(keys)
        work.left -= len(keys)
        return self._run_with({step: key for key in keys if (step := self._key.step_of(key)) not in self._removed})

    def _run_with(self, keys: dict[str | int, Any]) -> _Run:
        run = _Run(len(keys), keys)
        self._run_of.update(dict.fromkeys(keys, run))
        return run

    def _values(self, items: Any, run: _Run, start: int, count: int) -> list[Any]:
        return list(map(items.__getitem__, islice(run.keys.values(), count)))

    def _split_off(self, run: _Run, count: int) -> _Run:
        return self._run_with({step: run.keys.pop(step) for step in list(islice(run.keys, count))})

    def _plain(self, run: _Run, plains: Iterable[Any]) -> Any:
        return dict(zip(map(self._key.to_plain, run.keys.values()), plains, strict=True))


def _encoding_if_heavy(kind: StateType, value: Any, work: _Work) -> _Encoding | None:
    """Return an empty encoding for a value, or None if the value fits in one run or cannot be divided."""
    if _weight(kind, value, work.run_weight) <= work.run_weight:
        return None
    kind = kind.inner if isinstance(kind, OptionalType) else kind
    if isinstance(kind, RecordType):
        return _Fields(kind.fields)
    if isinstance(kind, ListType | OrderedSetType):
        return _Array(kind.item)
    assert isinstance(kind, DictType | TableType), "no other value is heavy"
    key, element = (kind.key, kind.value) if isinstance(kind, DictType) else (kind.name_type, kind.row)
    # Equal tuples can have different path steps, if a Decimal is nested in them.
    return _Map(key, element) if key.exact or isinstance(key, ScalarType) else None


def _weight(kind: StateType, value: Any, limit: int) -> int:
    """Return the weight of a value, but stop counting above `limit`."""
    if kind.leaf or value is None:
        return 1 if kind.plain_is_value else OBJECT_WEIGHT
    if isinstance(kind, OptionalType):
        return _weight(kind.inner, value, limit)

    weight = OBJECT_WEIGHT
    if isinstance(kind, RecordType):
        weight += len(kind.fields)
        for name, member in kind.to_convert:
            if weight <= limit:
                weight += _weight(member, value.__dict__[name], limit - weight)
    elif isinstance(kind, ListType | OrderedSetType):
        weight += _fitting(kind.item, value._items, limit - weight)[1]
    elif isinstance(kind, DictType | TableType):
        weight += _fitting(kind.value if isinstance(kind, DictType) else kind.row, value._items.values(), limit - weight)[1]
    return weight


def _fitting(kind: StateType, values: Collection[Any], limit: int) -> tuple[int, int]:
    """Return how many of the first values weigh at most `limit` together, and their weight with that of the next value."""
    if values and (kind.leaf or (isinstance(kind, RecordType) and kind.is_simple)):  # they all weigh the same
        each = _weight(kind, next(iter(values)), limit)
        count = max(limit, 0) // each
        return min(count, len(values)), each * min(count + 1, len(values))
    weight = 0
    for count, value in enumerate(values):
        weight += _weight(kind, value, limit - weight)
        if weight > limit:
            return count, weight
    return len(values), weight


def _path_of(node: Node) -> Path:
    """Return the path to a node, which is empty if the node has left the state."""
    path: Path = ()
    while (parent := node._parent) is not None and (step := parent._locate(node, node._slot)) is not None:
        path = (step, *path)
        node = parent
    return path if node._moot_is_root else ()
