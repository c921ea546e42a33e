"""`Journal`: every tracked write of the running command, the calls that undo it, and `Changes`, which remain after the
commit.

A write is a tuple `(operation, path, type, plain, old)`: a JSON Patch operation with the value in plain form, and a snapshot of
what it replaces. Both are taken when the value is written, so later mutation cannot change them. Undo entries are calls, made
in reverse order. Both lists grow with what is written or removed, and with nothing else.

Invariant: values are checked before the first entry is made, and entries are made before control returns to the author. So
after `rollback` the state is what it was at `begin`, in value, order and size. The journal does not decide who may see
what.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Callable
from itertools import starmap
from operator import call, itemgetter
from types import TracebackType
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from cluster.documents.state.errors import StaleHandle, WriteInReadHandler

if TYPE_CHECKING:
    from cluster.documents.state.node import Node
    from cluster.documents.state.types import StateType

SPLICES_RETAINED_MAX = 1024
CHANGE_BYTES = 96
"""Approximate memory of one write, without its value."""

Path = tuple[str | int, ...]
"""From the document down. Names and wire keys are str, positions in a list are int."""

_encode = msgspec.msgpack.Encoder().encode
_recorded = itemgetter(0, 1, 3)
"""The parts of a write that replicas must agree on: all but the type and the old value."""


class Operation(enum.IntEnum):
    """Kinds of writes. The numbers are stable: they are in the chain."""

    ADD = 0
    REPLACE = 1
    REMOVE = 2
    SPLICE = 3


ADD, REPLACE, REMOVE, SPLICE = (int(operation) for operation in Operation)

Write = tuple[int, Path, "StateType | None", Any, Any]
"""(operation, path, type of the value, plain value, old value). REMOVE has no type and no value; SPLICE has no type, and (at,
delete, insert) as its value.

The old value is a snapshot (`node.snapshot`), and None for ADD. The removal of a key has (snapshot, sequence number of the
key). SPLICE has (deleted text, edit). The splices of one call with a `base` share their `edit`, which is the length of the log
before that call; all others have None.
"""


class Ordered(Protocol):
    """A container that has to restore its insertion order after deletions were undone."""

    def _restore_order(self) -> None: ...


class Lifetime:
    """How long handles are valid. All handles of one command share one object. They are invalid when `journal` is None."""

    __slots__ = ("journal",)

    def __init__(self, journal: Journal | None) -> None:
        self.journal = journal


class Shared:
    """A value that was stored while it had another place (see places.py).

    places: the others, each a container with the slot in it. traceback: the author's line that stored it.
    """

    __slots__ = ("places", "traceback", "value")

    def __init__(self, value: Node) -> None:
        self.value = value
        self.places: list[tuple[Node, Any]] = []
        self.traceback: TracebackType | None = None


class Changes(msgspec.Struct, frozen=True, eq=False, gc=False):
    """The writes of one command. It refers to nothing of the state, so it can be kept in a ring.

    index: the document index of the command.
    operations: the writes in order, with those that are `Journal.unlogged`.
    writes: the canonical bytes of the logged ones, b"" when there are none. The same command on the same state gives the
    same bytes on every supported Python.
    size: approximate bytes held, for bounding a ring.
    """

    index: int
    operations: list[Write]
    writes: bytes
    size: int

    @property
    def fields(self) -> frozenset[str]:
        """Names of the top-level fields that were written."""
        return frozenset(str(operation[1][0]) for operation in self.operations)

    def __bool__(self) -> bool:
        return bool(self.operations)


class Journal:
    """The log of one document's writes.

    read_only: while set, every write raises WriteInReadHandler.
    splices_retained_max: how many splices each Text keeps for transforming edits (a setting of the space).
    charge: called with the amount of work that follows the size of a container, before it is done. May raise.
    reads: while it is a set, the names of fields that are read are added to it.
    index: the document index of the running command.
    size: the size of the state in approximate bytes, kept with every write.
    shared: values that may have more than one place now, by their ids.
    saved: the ids of values that `undo` restores as a whole, so that further writes to them need no entry.
    unlogged: writes that are not part of the chain, each with the length of `log` at its time. Patches need their old values.
    author: tells which line of the author is running.
    """

    # No dataclass: entries of `undo` name the journal, and execution/blobs.py looks into all dataclasses there.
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
        "saved",
        "shared",
        "size",
        "size_before",
        "splices_retained_max",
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
        self.log: list[Write] = []
        self.unlogged: list[tuple[int, Write]] | None = None
        self.undo: list[tuple[Any, ...]] = []
        self.disordered: dict[int, Ordered] = {}
        self.saved: set[int] = set()
        self.size_before = 0
        self.shared: dict[int, Shared] = {}
        self.author: Callable[[], TracebackType | None] | None = None

    def begin(self, *, index: int = 0, new_id: Callable[[], int] | None = None) -> None:
        """Start a command. index: its document index. new_id: source of row ids, below 2**64, derived from its seed."""
        assert not self.active, "a command is running already"
        self.end_handles()
        self.active = True
        self.index = index
        self.new_id = new_id
        self.size_before = self.size

    def commit(self) -> Changes:
        """End the command and keep its writes. Its handles become invalid."""
        assert self.active, "no command is running"
        assert not self.shared, "values are settled before"
        log = self.log
        writes = _encode(list(map(_recorded, log))) if log else b""
        if self.unlogged:
            for place, write in reversed(self.unlogged):
                log.insert(place, write)
        self.log = []
        self._end()
        size = len(writes) + CHANGE_BYTES * len(log)
        if self.size < self.size_before:  # the writes keep what was removed
            size += self.size_before - self.size
        return Changes(self.index, log, writes, size)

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
        """End the command and restore the state at its begin exactly: values, order, size. Its handles become invalid."""
        assert self.active, "no command is running"
        deque(starmap(call, reversed(self.undo)), maxlen=0)  # faster than a loop
        for container in self.disordered.values():
            container._restore_order()
        self.size = self.size_before
        self.log = []
        self._end()

    def check_writable(self) -> None:
        """Raise WriteInReadHandler or StaleHandle unless a command is running that may write."""
        if self.read_only:
            raise WriteInReadHandler
        if not self.active:
            raise StaleHandle("state can only be changed while a command runs")

    def charge_for(self, amount: int) -> None:
        """Charge for work of this size before it is done."""
        if self.charge is not None:
            self.charge(amount)

    def share(self, value: Node, parent: Node, slot: Any) -> None:
        """Note that a value which is stored now has another place already."""
        shared = self.shared.setdefault(id(value), Shared(value))
        shared.places.append((parent, slot))
        if self.author is not None:
            shared.traceback = self.author()

    def places(self, value: Node) -> list[tuple[Node, Any]]:
        """The places of a value beside the one that it knows."""
        shared = self.shared.get(id(value))
        return shared.places if shared is not None else []

    def handles(self) -> Lifetime:
        """The lifetime of handles that are taken now. It ends with the running command or read."""
        if self.lifetime is None:
            self.lifetime = Lifetime(self)
        return self.lifetime

    def _end(self) -> None:
        if self.undo:
            self.undo = []
            self.unlogged = None
            self.saved.clear()
        if self.disordered:
            self.disordered = {}
        if self.shared:
            self.shared = {}
        self.active = False
        self.new_id = None
        self.end_handles()

    def end_handles(self) -> None:
        """Make all handles invalid that were taken until now."""
        if self.lifetime is not None:
            self.lifetime.journal = None
            self.lifetime = None
