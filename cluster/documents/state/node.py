"""`Node`: the base class of mutable state values, which tracks their location in the state tree and the validity of handles.

A node is either detached ("free") or attached. Authors create detached nodes (`_lifetime` is None), and writes change them
directly. An attached node was reached through a StateRoot, and its writes go through the journal. It inherits its parent's
lifetime when it is returned to the author, so a handle from an earlier command is detected without keeping a list of handles.
locations.py tracks the locations of nodes.

Comparing, copying or printing a value visits its children without returning them to the author. Such a child may have no
lifetime, or that of an earlier command or read, so it uses the lifetime of an ancestor (`_moot_reached`).

Sometimes the state can only keep a copy of the value that an author stored. A change to the original would be lost, so it
raises an error (`stored`, `check_stored`).

Invariant: a parent finds a child by identity, never by equality. Every access checks the handle, except reading an immutable
field of a record. Handles created before the running command affect neither its outcome nor its steps, because replicas serve
different reads.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import chain, repeat
from typing import TYPE_CHECKING, Any, ClassVar, Final, NoReturn, TypeVar

from cluster.documents.columns import flattened
from cluster.documents.meter import ITEMS_PER_STEP, METER, TrackedContainer, charge_since, charge_visited, paced, pause_point
from cluster.documents.state.errors import StaleHandle
from cluster.documents.state.journal import Journal, Lifetime
from cluster.documents.stored_formats.rules import STORED_OBJECTS, VALIDATION_STEPS

if TYPE_CHECKING:
    from cluster.documents.state.values.index import Indexes

STORED: Final = Lifetime(Journal())
"""The lifetime of detached values that were copied into the state."""

DEPTH_MAX = 32
"""The maximum nesting depth of values. The limit also stops the recursion into cyclic values."""

N = TypeVar("N", bound="Node")
T = TypeVar("T")

Family = tuple[Iterable["Node"], list[Any]]
"""(parents, children): nodes of one type, each with its parent at the same position. A child may be None."""


class Node:
    """A mutable value in the state tree. Subclasses define how to locate a child, and how to copy and snapshot the value."""

    __slots__ = ("_lifetime", "_parent", "_slot")

    _lifetime: Lifetime | None
    _parent: Node | None
    _slot: Any
    _moot_is_root: ClassVar[bool] = False
    _moot_is_table: ClassVar[bool] = False
    _moot_is_list: ClassVar[bool] = False
    """Whether the children's slots are positions. Positions are only hints, and may differ between replicas."""
    _moot_has_alike: ClassVar[bool] = False
    """Whether a new node may hold the same child twice. True only for a Record with two fields of the same type."""
    _moot_is_wide: Any = False
    """Whether the node has so many children that a walk is faster by `_moot_families`. A property of the containers."""
    _key_field: str | None = None
    """The key field of the rows. Set only on a Table."""
    _indexes: Indexes | None = None
    """The indexes that track writes to the rows' fields. Set only on a Table."""

    def _locate(self, child: Node, slot: Any) -> str | int | None:
        """Return the path step to `child`, which was stored in `slot`, or None if it is no longer here."""
        return None

    def _moot_parts(self) -> Collection[tuple[Any, Node]]:
        """Return the direct child nodes, each with its slot."""
        return ()

    def _moot_families(self, alike: list[Any]) -> Iterable[Family]:
        """Return the direct children of many nodes that have this node's type. Agrees with `_moot_parts`."""
        return ()

    def _moot_unlink(self) -> None:
        """Break the reference cycles of a tree that is no longer used, so that reference counting frees it."""
        parents = [self]
        for parent in parents:
            pause_point()
            if parent._moot_is_wide:
                _unlink_alike([parent])
                continue
            for _, child in parent._moot_parts():
                if child._parent is parent:  # otherwise it has moved to another tree
                    set_parent(child, None)
                    parents.append(child)

    def _moot_is_new(self) -> bool:
        """Return whether neither this node nor a descendant is stored elsewhere. A fast check that is false when in doubt."""
        return self._parent is None and not self._moot_parts()

    def _moot_part_alike(self, journal: Journal) -> bool:
        """Called when a new node with `_moot_has_alike` is stored. Returns whether it still holds the same child twice."""
        return False

    def _clone(self, depth: int = 0) -> Node:
        """Return a detached deep copy. Raises ValueError if it would be nested too deeply at `depth`."""
        raise AssertionError(f"{type(self).__name__} cannot be copied")

    def _moot_snapshot(self) -> Any:
        """Return the node's contents in a form that later writes do not change (see `snapshot`)."""
        raise AssertionError(f"{type(self).__name__} has no snapshot")

    def _date(self, journal: Journal) -> None:
        """Called when a command stores this node. A Text records the command's index."""

    def _moot_reached(self) -> Lifetime | None:
        """Return the valid lifetime of this node or its nearest ancestor, or None for a detached node or a stale handle."""
        node: Node | None = self
        while node is not None:
            lifetime = node._lifetime
            if lifetime is not None and lifetime.journal is not None:
                return lifetime
            node = node._parent
        return None

    def _check_live(self) -> None:
        lifetime = self._lifetime
        if lifetime is not None and lifetime.journal is None and self._moot_reached() is None:
            _refuse_stale(self)

    def _writing(self) -> Journal | None:
        """Return the journal to write to, or None for a detached node. Raises StaleHandle or WriteInReadHandler."""
        lifetime = self._lifetime
        if lifetime is not None and (journal := lifetime.journal) is not None and journal.active and not journal.read_only:
            return journal

        lifetime = self._moot_reached()
        if lifetime is None:
            if self._lifetime is not None:
                _refuse_stale(self)
            return None
        if lifetime is STORED:
            _refuse_stored(self)

        journal = lifetime.journal
        assert journal is not None, "the lifetime is valid"
        if journal.read_only or not journal.active:
            journal.check_writable()
        return journal

    def _charge(self, amount: int) -> None:
        """Charge for visiting `amount` elements. A detached node costs about as much as a plain list or dict."""
        lifetime = self._lifetime
        if lifetime is not None and lifetime.journal is not None and lifetime is not STORED:
            lifetime.journal.charge_for(amount)
        else:
            charge_visited(amount)

    def __copy__(self: N) -> N:
        return self.__deepcopy__({})

    def __deepcopy__(self: N, memo: dict[int, Any]) -> N:
        copied = self._clone()
        assert isinstance(copied, type(self))
        return copied


def _refuse_stale(node: Node) -> NoReturn:
    raise StaleHandle(f"this {type(node).__name__} was read in an earlier command; read it from self again")


def _refuse_stored(node: Node) -> NoReturn:
    raise StaleHandle(
        f"this {type(node).__name__} was copied when it was stored, so this change would be lost: change it before "
        "storing it, or change the stored copy, which `put`, `append` and `setdefault` return"
    )


set_lifetime: Callable[[Node, Lifetime | None], None] = vars(Node)["_lifetime"].__set__
"""The slot descriptor's setter, which bypasses Record's `__setattr__`. It is much slower than a read."""
set_parent: Callable[[Node, Node | None], None] = vars(Node)["_parent"].__set__
set_slot: Callable[[Node, Any], None] = vars(Node)["_slot"].__set__


def family_of(containers: list[Node], items: list[Collection[Any]]) -> Family:
    """Return the family of containers with these items."""
    return chain.from_iterable(map(repeat, containers, map(len, items))), flattened(items)


def _unlink_alike(nodes: list[Node]) -> None:
    """Like `Node._moot_unlink`, for nodes of one type."""
    pending = [nodes]
    for alike in pending:
        for parents, children in alike[0]._moot_families(alike):
            owned = []
            for child, parent in zip(paced(children), parents, strict=True):
                if child is not None and child._parent is parent:
                    set_parent(child, None)
                    owned.append(child)
            if owned:
                pending.append(owned)


def unlink_in_steps(parents: list[Node]) -> Iterator[None]:
    """Like `Node._moot_unlink`, but yield after each step. The list keeps each child alive for longer than its container."""
    while parents:
        parent = parents.pop()
        for _, child in parent._moot_parts():
            if child._parent is parent:
                set_parent(child, None)
                parents.append(child)
            yield
        yield


def stored(value: Node) -> None:
    """Mark a detached value as copied into the state. In bundle format 1, later writes to it are silently lost."""
    if METER.semantics >= STORED_OBJECTS and not METER.sends and value._lifetime is None and value._moot_reached() is None:
        set_lifetime(value, STORED)


def stored_plain(value: list[Any] | dict[Any, Any], kept: Node) -> None:
    """Record the node that the state keeps for an author's plain list or dict. See `check_stored`."""
    if METER.semantics >= STORED_OBJECTS and METER.runs and not METER.sends:
        METER.stored.setdefault(id(value), TrackedContainer(value, value.copy(), kept))


def check_stored() -> None:
    """Raise StaleHandle if the author changed a plain list or dict after storing it, because the change would be lost."""
    for value, then, _ in METER.stored.values():
        if value != then:
            raise StaleHandle(
                f"a {type(value).__name__} was changed after it was stored, but the state holds a copy: change it before "
                "storing it, or change the stored copy"
            )


def clone(value: Any, depth: int = 0) -> Any:
    """Return a detached copy of a state value."""
    return value._clone(depth) if isinstance(value, Node) else value


def copied_from(original: object, copy: T) -> T:
    """Return a copy, which the policies of its original guard too (see guards/origins.py)."""
    if METER.origins is not None:
        METER.origins.note_copy(copy, original)
    return copy


def snapshot(value: Any) -> Any:
    """Capture a value's contents so that later writes do not affect them. Costs no steps. `trace.py` converts them to JSON."""
    return value._moot_snapshot() if isinstance(value, Node) else value


def hand_out(value: Any, lifetime: Lifetime | None) -> Any:
    """Prepare a value for return to the author: a node gets the lifetime of the handle through which it was reached."""
    if lifetime is not None and isinstance(value, Node) and value._lifetime is not lifetime:
        set_lifetime(value, lifetime)
    return value


def check_depth(depth: int) -> None:
    """Raise ValueError if a value at this depth may not have children."""
    if depth >= DEPTH_MAX:
        raise ValueError(f"values are nested more than {DEPTH_MAX} levels deep")


def check_immutable(depth: int, parts: int) -> None:
    """Run `check_depth` for an immutable value, and charge for visiting its children.

    The children at each level may all be the same object, so building the value did not pay for the visit. Small values near
    the root are free, and so are all values before bundle format 3.
    """
    if depth > 1 or parts >= ITEMS_PER_STEP:
        check_depth(depth)
        charge_since(VALIDATION_STEPS, 1 + parts // ITEMS_PER_STEP)
