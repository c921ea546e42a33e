"""`Node`: the part that all mutable values of the state share: their place in the tree, and how long a handle to them is
valid.

A node is free or attached. Authors make free nodes (`_lifetime` is None); writes change them directly. An attached node was
reached through a StateRoot; its writes go through the journal. It gets its lifetime when it is handed out, from parent to
child. So a handle from an earlier command is recognised, and no list of handles is needed. places.py says where nodes are.

Comparing, copying and printing a value reach its parts without handing them out. Such a part may still have the lifetime of
an earlier command or read, or none. It counts as reached through the node above it (`_moot_reached`).

Where the state can only keep a copy of what an author stored, a change of the original would be lost, so it raises (`stored`,
`check_stored`).

Invariant: a parent finds a child by identity, never by equality. Reading a plain field of a record does not check the handle;
everything else does. What was handed out before the running command changes neither its outcome nor its steps, because replicas
differ in the reads that they served.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any, ClassVar, Final, NoReturn, TypeVar

from cluster.documents.meter import ITEMS_PER_STEP, METER, Stored, charge, charge_visited
from cluster.documents.state.errors import StaleHandle
from cluster.documents.state.journal import Journal, Lifetime

if TYPE_CHECKING:
    from cluster.documents.state.index import Indexes

STORED: Final = Lifetime(Journal())
"""The lifetime of free values of which the state has a copy."""

DEPTH_MAX = 32
"""How deep values may be nested. The bound also ends values that contain themselves."""

N = TypeVar("N", bound="Node")


class Node:
    """A mutable value of the state tree. Subclasses say where a child is, how they are copied and how large they are."""

    __slots__ = ("_lifetime", "_parent", "_slot")

    _lifetime: Lifetime | None
    _parent: Node | None
    _slot: Any
    _moot_is_root: ClassVar[bool] = False
    _moot_is_table: ClassVar[bool] = False
    _moot_is_list: ClassVar[bool] = False
    """Whether the slots below are positions. They are only hints, in which replicas differ."""
    _moot_has_alike: ClassVar[bool] = False
    """Whether it may be new and hold one part twice. Only a Record with two fields of one type does."""
    _key_field: str | None = None
    """The field that names the rows below. Only a Table has one."""
    _indexes: Indexes | None = None
    """Indexes that follow writes to fields of the rows below. Only a Table has them."""

    def _locate(self, child: Node, slot: Any) -> str | int | None:
        """The path step that leads to `child`, which was put into `slot`. None when it is not here."""
        return None

    def _moot_parts(self) -> Collection[tuple[Any, Node]]:
        """The nodes right below this one, each with its slot."""
        return ()

    def _moot_is_new(self) -> bool:
        """Whether it has no place yet, and holds nothing that may have one. Quick, and false when it is not sure."""
        return self._parent is None and not self._moot_parts()

    def _moot_part_alike(self, journal: Journal) -> bool:
        """Called when a new node is stored that `_moot_has_alike`. Returns whether it still holds a part twice."""
        return False

    def _clone(self, depth: int = 0) -> Node:
        """A free copy of this node and everything below it. Raises ValueError when it is nested too deeply for `depth`."""
        raise AssertionError(f"{type(self).__name__} cannot be copied")

    def _moot_snapshot(self) -> Any:
        """See `snapshot`."""
        raise AssertionError(f"{type(self).__name__} has no snapshot")

    def _date(self, journal: Journal) -> None:
        """Called when a command stores this node. Texts remember the command."""

    def _moot_reached(self) -> Lifetime | None:
        """The valid lifetime of this node or of the nearest one above it. None for a free node and for a stale handle."""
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
        """The journal to write to, or None for a free node. Raises StaleHandle or WriteInReadHandler."""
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
        """Pay for going through `amount` elements. A free node costs about as much as a list or dictionary of the author."""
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
    raise StaleHandle(f"this {type(node).__name__} was taken in an earlier command; reach it from self again")


def _refuse_stored(node: Node) -> NoReturn:
    raise StaleHandle(
        f"this {type(node).__name__} was copied when it was stored, so a change of it would be lost: change it before, or "
        "change the stored one, which `put`, `append` and `setdefault` return"
    )


set_lifetime: Callable[[Node, Lifetime | None], None] = vars(Node)["_lifetime"].__set__
"""The slot's own setter, because Record intercepts assignments to attributes. It is much slower than a read."""
set_parent: Callable[[Node, Node | None], None] = vars(Node)["_parent"].__set__
set_slot: Callable[[Node, Any], None] = vars(Node)["_slot"].__set__


def stored(value: Node) -> None:
    """Note that the state has a copy of a free value. In code of format 1, writes to it are lost without a word."""
    if METER.semantics >= 2 and not METER.sends and value._lifetime is None and value._moot_reached() is None:
        set_lifetime(value, STORED)


def stored_plain(value: list[Any] | dict[Any, Any], kept: Node) -> None:
    """Note what the state keeps for an author's list or dictionary. See `check_stored`."""
    if METER.semantics >= 2 and METER.runs and not METER.sends:
        METER.stored.setdefault(id(value), Stored(value, value.copy(), kept))


def check_stored() -> None:
    """Raise StaleHandle when the author changed a list or dictionary after it was stored: the change would be lost."""
    for value, then, _ in METER.stored.values():
        if value != then:
            raise StaleHandle(
                f"a {type(value).__name__} was changed after it was stored, and the state has a copy: change it before, or "
                "change the stored one"
            )


def clone(value: Any, depth: int = 0) -> Any:
    """A free copy of a value as the state keeps it."""
    return value._clone(depth) if isinstance(value, Node) else value


def snapshot(value: Any) -> Any:
    """The content of a value, which later writes do not change. It costs no steps. `trace.py` converts it to JSON."""
    return value._moot_snapshot() if isinstance(value, Node) else value


def hand_out(value: Any, lifetime: Lifetime | None) -> Any:
    """Give a value to the author. A node gets the lifetime of the handle through which it was reached."""
    if lifetime is not None and isinstance(value, Node) and value._lifetime is not lifetime:
        set_lifetime(value, lifetime)
    return value


def check_depth(depth: int) -> None:
    """Raise ValueError when a value at this depth may not have parts."""
    if depth >= DEPTH_MAX:
        raise ValueError(f"values are nested more than {DEPTH_MAX} deep")


def check_immutable(depth: int, parts: int) -> None:
    """Do `check_depth` for an immutable value, and pay for looking at its parts. They may all be one object, at each depth, so
    making the value has not paid for that. Small values near the top are free, and so are all in code before format 3.
    """
    if depth > 1 or parts >= ITEMS_PER_STEP:
        check_depth(depth)
        if METER.semantics >= 3:
            charge(1 + parts // ITEMS_PER_STEP)
