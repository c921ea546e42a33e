"""Tracks mutable objects that several flows share, such as a list that a flow passes to a child and reads after the await.

Each flow stores its own variables, so each has its own copy after an await. In strict code (`Stamp.is_strict`), this never
loses a change:

- If only one child flow references the object and its contents, the object is *lent*. The child owns it until it finishes, and
  the parent then continues with that object instead of its own copy.
- Otherwise the object is *copied*. Each flow may read it or store it in the state, but a segment that modifies it fails with
  StaleHandle. Once a child has stored such a copy, the same applies to the parent. A plain list that was stored in the state or
  in a record also counts as copied.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from typing import Any, Final

from cluster.documents.meter import METER
from cluster.documents.sandbox.author_types import name_of
from cluster.documents.sandbox.ordered_sets import PlainSet
from cluster.documents.state import Dict, List, OrderedSet, Record
from cluster.documents.state.errors import StaleHandle
from cluster.documents.state.node import STORED, Node

# Names of hidden variables. They are stored with a flow's variables, and with its result while a `ctx.all` is incomplete.
LENT: Final = "an object of the calling flow"
EARLY: Final = "the result of a branch"
COPIED: Final = "copied objects"
_SHARED: Final = "objects of which the flows below have copies"
_STORES: Final = "has stored a copy"


class Sharing:
    """The record of which mutable objects one running flow shares with other flows. Objects are keyed by their `id()`.

    kept: the mutable objects in its variables, once it has suspended.
    lent: the objects that the parent flow has lent to this flow, in order. This flow owns them until it finishes, and then
    returns them.
    copied: the objects of which other flows have their own copies, so that this flow must not modify them.
    borrowed: the objects in `lent`, and the objects that this flow's children have just returned.
    below: the child flows that it has just started and awaits, by flow id.
    stale: whether `lent` or `copied` has grown since the flow's variables were stored.
    """

    __slots__ = ("_before", "_places", "_stored", "below", "borrowed", "copied", "kept", "lent", "stale")

    def __init__(self) -> None:
        self.kept: dict[int, Any] = {}
        self.lent: list[Any] = []
        self.copied: dict[int, Any] = {}
        self.borrowed: dict[int, Any] = {}
        self.below: dict[str, Sharing] = {}
        self.stale = self._stored = False
        self._places: dict[int, int] = {}
        self._before: list[tuple[Any, list[Any]]] = []

    @classmethod
    def of(cls, variables: Mapping[str, Any]) -> Sharing:
        """Reconstruct a flow's Sharing from its restored variables or result."""
        sharing = cls()
        sharing.lent = list(variables.get(LENT, ()))
        sharing._stored = _STORES in variables
        sharing.borrowed = {id(value): value for value in sharing.lent}
        sharing.copied = {id(value): value for value in variables.get(COPIED, ())}
        return sharing

    def hidden_variables(self) -> dict[str, Any]:
        """The hidden variables that do not depend on the other serialized values."""
        found: dict[str, Any] = {LENT: tuple(self.lent)} if self.lent else {}
        return found | ({_STORES: True} if self._stores() else {})

    def marks(self, borrowers: Container[int] = ()) -> dict[str, Callable[[Any], bool]]:
        """The other hidden variables, each as a predicate that selects serialized objects."""
        shared = {key for below in self.below.values() for key in below._reach() if key not in borrowers}
        return {COPIED: self._is_copied, _SHARED: lambda value: id(value) in shared}

    def _reach(self) -> dict[int, Any]:
        """The objects that this flow or its descendants reference."""
        found = dict(self.kept)
        for below in self.below.values():
            found |= below._reach()
        return found

    def borrowers(self) -> dict[int, str]:
        """Map each lendable object to the only child that references it. Marks objects that several reference as copied."""
        reach = {flow: below._reach() for flow, below in self.below.items()}
        holders = Counter(key for objects in reach.values() for key in objects)
        several = {key for key, count in holders.items() if count > 1}
        for flow, objects in reach.items():
            self.below[flow].forbid(value for key, value in objects.items() if key in several)
        known = dict.fromkeys(several, True)
        return {
            key: flow
            for flow, objects in reach.items()
            for key, value in objects.items()
            if not (several and _holds_any(value, known))
        }

    def lend(self, flow: str, value: Any) -> int:
        """Lend an object to a child flow. Returns its position among the objects that the child will return."""
        below = self.below[flow]
        index = below._places.setdefault(id(value), len(below.lent))
        if index == len(below.lent):
            below.lent.append(value)
            below.stale = True
        return index

    def forbid(self, values: Iterable[Any]) -> None:
        """Mark objects as copied."""
        for value in values:
            if id(value) not in self.copied:
                self.copied[id(value)] = value
                self.stale = True

    def settle(self, borrowers: dict[int, str]) -> None:
        """After serialization, forbid the children to modify objects that this flow references and has not lent."""
        for below in self.below.values():
            reach = below._reach().items()
            below.forbid(value for key, value in reach if key in self.copied or (key in self.kept and key not in borrowers))

    def _is_copied(self, value: Any) -> bool:
        """Whether a change to an object after the await would be lost."""
        return id(value) in self.copied or _state_has_copy(value)

    def _stores(self) -> bool:
        """Whether this flow or a descendant has stored a copied object."""
        return self._stored or any(_state_has_copy(value) or _is_in_state(value) for value, _ in self._before)

    def resume(self, variables: Mapping[str, Any], below: Iterable[Sharing]) -> None:
        """Record the content of the copied objects before a segment runs. below: the children that have returned objects."""
        for each in below:
            self.borrowed |= each.borrowed
            returned = [value for key, value in each.copied.items() if key in each.borrowed or _SHARED in variables]
            self.copied |= {id(value): value for value in returned if not _is_in_state(value)}
            if each._stores():
                self._stored = True
                self.copied |= {id(value): value for value in variables.get(_SHARED, ())}
        self._before = [(value, _content(value)) for value in self.copied.values()]

    def lost_change(self) -> StaleHandle | None:
        """Return an error if the segment has modified a copied object."""
        for value, before in self._before:
            after = _content(value)
            stored = METER.stored.get(id(value))
            if len(after) != len(before) or not all(map(_same, before, after)) or (stored is not None and stored.kept != value):
                return StaleHandle(
                    f"a change of this {name_of(type(value))} would be lost, because another flow or the state has a copy of "
                    "it: use `copy.deepcopy` and return the result, or keep the object in a field"
                )
        return None


def _state_has_copy(value: Any) -> bool:
    return id(value) in METER.stored or (isinstance(value, Node) and value._moot_reached() is STORED)


def _is_in_state(value: Any) -> bool:
    while isinstance(value, Node) and value._parent is not None:
        value = value._parent
    return isinstance(value, Node) and value._moot_is_root


def _holds_any(value: Any, known: dict[int, bool]) -> bool:
    """Whether an object is or contains one that several flows reference. known: memoized results, by id."""
    if isinstance(value, tuple):
        return any(_holds_any(each, known) for each in value)
    if not isinstance(value, Record | dict | Dict | list | List) or _is_in_state(value):
        return known.get(id(value), False)
    if id(value) not in known:
        known[id(value)] = False  # guards against cycles
        known[id(value)] = any(_holds_any(each, known) for each in _content(value))
    return known[id(value)]


def _content(value: Any) -> list[Any]:
    """The direct children of an object."""
    if isinstance(value, Record):
        return list(value.__dict__.values())
    if isinstance(value, dict | Dict):
        return list(_flat(value.items()))
    return list(value) if isinstance(value, list | List | OrderedSet | PlainSet) else [str(value)]


def _flat(pairs: Iterable[tuple[Any, Any]]) -> Iterator[Any]:
    return (each for pair in pairs for each in pair)


def _same(one: Any, other: Any) -> bool:
    """Compare mutable elements by identity, because they are tracked separately. Compare immutable ones by value, because their
    identity differs between replicas.
    """
    return one is other or (type(one) is type(other) and not isinstance(one, Node | list | dict | PlainSet) and one == other)
