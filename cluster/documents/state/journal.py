"""`Journal`, the write log and undo log of the running command, and `Changes`, the writes of a committed command.

A write is a tuple `(operation, path, type, plain, old)`: a JSON Patch operation with the value in plain form, and a snapshot of
the value that it replaces. Both are captured at the time of the write, so later mutation cannot affect them. Undo entries are
calls that run in reverse order. Both logs grow only with the data that is written or removed.

Invariant: values are validated before the first entry is added, and entries are added before control returns to the author's
code. `rollback` therefore restores the value, order and size that the state had at `begin`. The journal does no access control.
"""

from __future__ import annotations

import enum
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable
from itertools import starmap
from operator import call, itemgetter, setitem
from types import TracebackType
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from cluster.documents import paced_msgpack, paced_values
from cluster.documents.discarded import DISCARDED, FreedInPortions
from cluster.documents.meter import ITEMS_PER_POINT, paced, pause_point
from cluster.documents.state.errors import StaleHandle, WriteInReadHandler
from cluster.foundation.empty import NO_ENTRIES, NO_ITEMS
from cluster.foundation.frozen_heap import untrack_latest

if TYPE_CHECKING:
    from cluster.documents.state.node import Node
    from cluster.documents.state.types import StateType

SPLICES_RETAINED_MAX = 1024
FREED_AT_ONCE_MAX = 4096
"""The most writes of one command that are freed in a single step, which takes about a millisecond."""
CHANGE_BYTES = 96
"""The approximate memory overhead of one write, excluding its value."""

Path = tuple[str | int, ...]
"""A path from the document root. Field names and wire keys are str; list positions are int."""

_encode = msgspec.msgpack.Encoder().encode
_path = itemgetter(1)
_field = itemgetter(0)
_recorded = itemgetter(0, 1, 3)
"""The parts of a write that replicas must agree on: all but the type and the old value."""


class Operation(enum.IntEnum):
    """The kinds of write. The numbers are included in the document's hash chain and must not change."""

    ADD = 0
    REPLACE = 1
    REMOVE = 2
    SPLICE = 3


ADD, REPLACE, REMOVE, SPLICE = (int(operation) for operation in Operation)

Write = tuple[int, Path, "StateType | None", Any, Any]
"""(operation, path, value type, plain value, old value). REMOVE has no type and no value. SPLICE has no type, and its value is
(at, delete, insert).

The old value is a snapshot (`node.snapshot`), or None for ADD. For the removal of a key it is (snapshot, the key's sequence
number), and for SPLICE it is (deleted text, edit). The splices of one call with a `base` share the same `edit`, which is the
length of the log before that call; for all other splices it is None.
"""


class Ordered(Protocol):
    """A container that must restore its insertion order after deletions are undone."""

    def _restore_order(self) -> None: ...


class Lifetime(msgspec.Struct, eq=False):
    """A validity token that is shared by all references into the state (handles) that one command obtains.

    The handles are stale once `journal` is None.
    """

    journal: Journal | None


class Shared:
    """The extra locations of a value that is stored at more than one location in the state (see locations.py).

    places: the other locations, each a (container, slot) pair.
    traceback: the line of the author's code that stored the value.
    """

    __slots__ = ("places", "traceback", "value")

    def __init__(self, value: Node) -> None:
        self.value = value
        self.places: list[tuple[Node, Any]] = []
        self.traceback: TracebackType | None = None


class Changes(msgspec.Struct, frozen=True, eq=False, gc=False):
    """The writes of one committed command. It holds no references into the state, so it can be kept in a ring buffer.

    index: the document index of the command.
    operations: the writes in order, including those in `Journal.unlogged`.
    writes: the canonical encoding of the logged writes, or b"" if there are none. The same command on the same state produces
    the same bytes on every supported Python.
    size: the approximate bytes held, used to bound the ring buffer.
    """

    index: int
    operations: list[Write]
    writes: bytes
    size: int

    @property
    def fields(self) -> frozenset[str]:
        """The names of the top-level fields that were written."""
        return fields_of(self.operations)

    def __bool__(self) -> bool:
        return bool(self.operations)


class Trail(msgspec.Struct, frozen=True):
    """The changes that a dump in progress has yet to account for (see sliced_dump.py).

    writes: the committed writes, in order.
    touched: the values whose stored form may have changed without a write at their location.
    """

    writes: list[Write]
    touched: list[Node]


class Journal:
    """The transaction journal of one document, which records the running command's writes and how to undo them.

    Between commands its containers are the shared empty ones, except for `undo`, to which loading a document may add.

    read_only: while set, every write raises WriteInReadHandler.
    splices_retained_max: how many splices each Text retains for rebasing concurrent edits (a space setting).
    charge: called with the amount of work before any operation whose cost is proportional to a container's size. May raise.
    reads: if not None, collects the names of the fields that are read.
    index: the document index of the running command.
    size: the approximate size of the state in bytes, updated on every write.
    shared: the values that may currently have more than one location, by id.
    removed: the values that have left a location, and perhaps the state.
    disordered: during a rollback, the containers whose order must be restored, by id.
    saved: the ids of values that `undo` restores whole, so that further writes to them need no undo entry.
    unlogged: writes that are excluded from the document's hash chain, each with the length that `log` had when the write was
    made. They are recorded because their old values are needed to compute the patches for viewers.
    trail: set while a dump is in progress.
    author: returns the line of the author's code that is running.
    """

    # Not a dataclass: entries of `undo` reference the journal, and execution/blobs.py traverses every dataclass in them.
    __slots__ = (
        "active",
        "author",
        "charge",
        "disordered",
        "index",
        "lifetime",
        "log",
        "new_id",
        "read_only",
        "reads",
        "removed",
        "saved",
        "shared",
        "size",
        "size_before",
        "splices_retained_max",
        "trail",
        "undo",
        "unlogged",
    )

    def __init__(self) -> None:
        self.active = False
        self.read_only = False
        self.reads: set[str] | None = None
        self.index = 0
        self.size = 0

        self.splices_retained_max = SPLICES_RETAINED_MAX
        self.charge: Callable[[int], None] | None = None
        self.new_id: Callable[[], int] | None = None
        self.lifetime: Lifetime | None = None

        self.log: list[Write] = NO_ITEMS
        self.unlogged: list[tuple[int, Write]] | None = None
        self.undo: list[tuple[Any, ...]] = []
        self.disordered: dict[int, Ordered] = NO_ENTRIES
        self.removed: list[Node] = NO_ITEMS
        self.saved: dict[int, None] = NO_ENTRIES
        self.size_before = 0
        self.trail: Trail | None = None
        self.shared: dict[int, Shared] = NO_ENTRIES
        self.author: Callable[[], TracebackType | None] | None = None

    def begin(self, index: int = 0, new_id: Callable[[], int] | None = None) -> None:
        """Start the command with this document index. `new_id` generates row ids below 2**64 from the command's seed."""
        assert not self.active, "a command is running already"
        if self.lifetime is not None:
            self.end_handles()
        self.log = []
        self.removed = []
        self.active = True
        self.index = index
        self.new_id = new_id
        self.size_before = self.size

    @property
    def fields_written(self) -> frozenset[str]:
        """The `Changes.fields` of the running command so far."""
        operations = [*self.log, *[write for _, write in self.unlogged or ()]]
        return fields_of(operations)

    @property
    def writes_made(self) -> int:
        """The number of the running command's writes, logged or not."""
        return len(self.log) + len(self.unlogged or ())

    def writes_since(self, start: int) -> list[Write]:
        """Return the `Changes.operations` of the running command so far, without the first `start`."""
        unlogged = self.unlogged or []
        skipped = bisect_left(range(len(unlogged)), start, key=lambda number: unlogged[number][0] + number)
        logged = start - skipped
        writes = self.log[logged:]
        for index, write in reversed(unlogged[skipped:]):
            writes.insert(index - logged, write)
        return writes

    def commit(self) -> Changes:
        """End the command and keep its writes. Its handles become invalid."""
        assert self.active, "no command is running"
        assert not self.shared, "values are settled before"

        log = self.log
        if len(log) > ITEMS_PER_POINT:
            recorded = list(map(_recorded, paced(log)))
            writes = paced_msgpack.encode_container(recorded)
            paced_values.free(recorded)
            if len(log) > FREED_AT_ONCE_MAX:
                log = FreedInPortions(log)
                DISCARDED.free_later(self.undo)
        elif log:
            writes = _encode([*map(_recorded, log)])
        else:
            writes = b""
        if self.unlogged:
            for index, write in reversed(self.unlogged):
                log.insert(index, write)
        if self.trail is not None:
            self.trail.writes.extend(log)

        removed = self.removed
        self._end()
        if removed:
            _unlink_detached(removed)

        size = len(writes) + CHANGE_BYTES * len(log)
        if self.size < self.size_before:  # the writes retain the removed values
            size += self.size_before - self.size
        return Changes(self.index, log, writes, size)

    def untrack(self) -> None:
        """Keep the entries of a paused command out of the garbage collection that follows it, which cannot pause.

        No cycle depends on the collector to see them: a write does not refer to the state, and `_end` drops the undo entries.
        """
        untrack_latest(self.log)
        untrack_latest(self.undo)

    def unlog(self, logged: int) -> None:
        """Move the writes after the first `logged` ones to `unlogged`."""
        self.unlogged = self.unlogged or []
        self.unlogged += [(logged, write) for write in self.log[logged:]]
        del self.log[logged:]

    def end_unchanged(self) -> None:
        """End a command that wrote nothing. Its handles become invalid."""
        assert self.active, "no command is running"
        assert not self.log, "what was written is committed"
        self._end()

    def rollback(self) -> None:
        """End the command and restore the values, order and size that the state had at `begin`. Its handles become invalid."""
        assert self.active, "no command is running"
        self.disordered = {}
        while len(self.undo) > ITEMS_PER_POINT:
            _undo_all(self.undo[-ITEMS_PER_POINT:])
            del self.undo[-ITEMS_PER_POINT:]
            pause_point()
        _undo_all(self.undo)
        for container in self.disordered.values():
            container._restore_order()
        self.disordered = NO_ENTRIES
        self.size = self.size_before
        self._end()

    def check_writable(self) -> None:
        """Raise WriteInReadHandler or StaleHandle unless a command that may write is running."""
        if self.read_only:
            raise WriteInReadHandler
        if not self.active:
            raise StaleHandle("the state can only be changed while a command is running")

    def charge_for(self, amount: int) -> None:
        """Charge for this amount of work before it is done."""
        if self.charge is not None:
            self.charge(amount)

    def share(self, value: Node, parent: Node, slot: Any) -> None:
        """Record the existing location of a value that is being stored again."""
        if not self.shared:
            self.shared = {}
        shared = self.shared.setdefault(id(value), Shared(value))
        shared.places.append((parent, slot))
        if self.trail is not None:  # storing a value dates its Texts, even if it ends up only where it was
            self.trail.touched.append(value)
        if self.author is not None:
            shared.traceback = self.author()

    def save(self, value: Node, entry: tuple[Any, ...]) -> None:
        """Add an undo entry that restores a value whole."""
        if not self.saved:
            self.saved = {}
        self.saved[id(value)] = None
        self.undo.append(entry)

    def places(self, value: Node) -> list[tuple[Node, Any]]:
        """Return the locations of a value other than its `_parent` and `_slot`."""
        shared = self.shared.get(id(value))
        return shared.places if shared is not None else []

    def handles(self) -> Lifetime:
        """Return the lifetime for new handles, which ends with the running command or read."""
        if self.lifetime is None:
            self.lifetime = Lifetime(self)
        return self.lifetime

    def _end(self) -> None:
        self.undo = []
        self.log = self.removed = NO_ITEMS
        self.saved = self.shared = NO_ENTRIES
        self.unlogged = None
        self.active = False
        self.new_id = None
        if self.lifetime is not None:
            self.end_handles()

    def end_handles(self) -> None:
        """Invalidate all existing handles."""
        if self.lifetime is not None:
            self.lifetime.journal = None
            self.lifetime = None


def fields_of(writes: Iterable[Write]) -> frozenset[str]:
    """Return the names of the top-level fields that were written. It runs no Python per write, so it needs no pause points."""
    return frozenset(map(_field, map(_path, writes)))


def restored_by(entry: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return the arguments of an undo entry, without the container that it changes.

    Assignments pass their container to `setitem`, because a bound method would be an object that `Journal.untrack` misses.
    """
    return entry[2:] if entry[0] is setitem else entry[1:]


def _undo_all(entries: list[tuple[Any, ...]]) -> None:
    deque(starmap(call, reversed(entries)), maxlen=0)  # faster than a loop


def _unlink_detached(values: list[Node]) -> None:
    """Break the reference cycles of the trees outside the state that contain these values.

    A rollback needs no equivalent: it discards only what the command created, which the next young collection frees.
    """
    seen: set[int] = set()
    for value in values:
        while id(value) not in seen:
            seen.add(id(value))
            if value._parent is not None:
                value = value._parent
            elif not value._moot_is_root:
                value._moot_unlink()
