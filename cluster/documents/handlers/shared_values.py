"""Mutable objects that several flows share, such as a list that one flow passes to another and reads again after the await.

Each flow stores its own variables, so after an await each has its own copy. From format 4 on, that never loses a change:

- If only one flow can change the object while the caller waits, it is *lent*. The flow below keeps it until it ends, and the
  caller continues with that object in place of its own copy. This covers `await self.flow(...)` and one branch of `ctx.first`.
- Otherwise it is *copied*, and a part that changes it or stores it in the state fails with StaleHandle. A plain list that
  was stored in the state or in a record is copied too.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

from cluster.documents.meter import METER
from cluster.documents.sandbox.author_types import name_of
from cluster.documents.sandbox.ordered_sets import PlainSet
from cluster.documents.state import Dict, List, OrderedSet, Record
from cluster.documents.state.errors import StaleHandle
from cluster.documents.state.node import STORED, Node


class Sharing:
    """What one running flow shares. All dictionaries are by the id of the object.

    kept: the mutable objects in its variables, once it has suspended. lent: those that it has to return to its caller, in
    order. copied: those that it must not change. below: the flows that it has just started and waits for, by their ids.
    lends: whether it may lend objects to them. stale: whether `lent` or `copied` has grown since its variables were stored.
    """

    __slots__ = ("_before", "_places", "below", "copied", "kept", "lends", "lent", "stale")

    def __init__(self) -> None:
        self.kept: dict[int, Any] = {}
        self.lent: list[Any] = []
        self.copied: dict[int, Any] = {}
        self.below: dict[str, Sharing] = {}
        self.lends = self.stale = False
        self._places: dict[int, int] = {}
        self._before: list[tuple[Any, list[Any]]] = []

    def _reach(self) -> dict[int, Any]:
        """The objects that this flow or one below it keeps."""
        found = dict(self.kept)
        for below in self.below.values():
            found |= below._reach()
        return found

    def borrowers(self) -> dict[int, str]:
        """For each object that can be lent, the only flow below that keeps it. Marks those that several flows keep."""
        reach = {flow: below._reach() for flow, below in self.below.items()}
        holders = Counter(key for objects in reach.values() for key in objects)
        for flow, objects in reach.items():
            self.below[flow].forbid(value for key, value in objects.items() if holders[key] > 1)
        return {key: flow for flow, objects in reach.items() for key in objects if holders[key] == 1} if self.lends else {}

    def lend(self, flow: str, value: Any) -> int:
        """Lend an object to a flow below. Returns its position among those that this flow returns."""
        below = self.below[flow]
        place = below._places.setdefault(id(value), len(below.lent))
        if place == len(below.lent):
            below.lent.append(value)
            below.stale = True
        return place

    def forbid(self, values: Iterable[Any]) -> None:
        """Mark objects as copied."""
        for value in values:
            if id(value) not in self.copied:
                self.copied[id(value)], self.stale = value, True

    def settle(self, borrowers: dict[int, str]) -> None:
        """After the variables were packed: the flows below must not change what this one keeps and has not lent."""
        for below in self.below.values():
            reach = below._reach().items()
            below.forbid(value for key, value in reach if key in self.copied or (key in self.kept and key not in borrowers))

    def is_copied(self, value: Any) -> bool:
        """Whether a change of an object after the await would be lost."""
        if id(value) in self.copied or id(value) in METER.stored:
            return True
        return isinstance(value, Node) and value._moot_reached() is STORED

    def resume(self, lent: Iterable[Any], copied: Iterable[Any], below: Iterable[Sharing]) -> None:
        """Prepare for a part: remember the content of the copied objects. below: the flows that have returned objects."""
        self.lent = list(lent)
        returned = [value for each in below for value in each.lent if id(value) in each.copied]
        for value in (*copied, *returned):
            self.copied[id(value)] = value
            self._before.append((value, _snapshot(value)))

    def lost_change(self) -> StaleHandle | None:
        """The error for a copied object that the part has changed."""
        for value, before in self._before:
            after = _snapshot(value)
            if len(after) != len(before) or not all(map(_same, before, after)):
                return StaleHandle(
                    f"a change of this {name_of(type(value))} would be lost, because another flow or the state has a copy of "
                    "it: use `copy.deepcopy` and return the result, or keep the object in a field"
                )
        return None


def _snapshot(value: Any) -> list[Any]:
    """Whether an object is in the state, and its content."""
    top = value
    while isinstance(top, Node) and top._parent is not None:
        top = top._parent
    return [isinstance(top, Node) and top._moot_is_root, *_content(value)]


def _content(value: Any) -> list[Any]:
    """What is directly in an object."""
    if isinstance(value, Record):
        return list(value.__dict__.values())
    if isinstance(value, dict | Dict):
        return list(_flat(value.items()))
    return list(value) if isinstance(value, list | List | OrderedSet | PlainSet) else [str(value)]


def _flat(pairs: Iterable[tuple[Any, Any]]) -> Iterator[Any]:
    return (each for pair in pairs for each in pair)


def _same(one: Any, other: Any) -> bool:
    """Mutable elements are watched by themselves. Whether equal immutable ones are one object differs between replicas."""
    return one is other or (type(one) is type(other) and not isinstance(one, Node | list | dict | PlainSet) and one == other)
