"""Insertion-ordered replacements for `set` and `frozenset` in author code.

Python orders its sets by hash, and string hashes differ between processes. The results of these classes are in insertion order:
first the items of the left operand, then those of the right.

Invariant: an operation is charged by the size of its operands, and a membership test costs one hash. These sets last for one
command; the state uses OrderedSet.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, MutableSet, Set
from typing import Any, TypeVar

from cluster.documents.meter import METER, charge_items, charge_visited
from cluster.documents.sandbox.costs import charge_hash
from cluster.documents.state.iterables import metered
from cluster.documents.stored_formats.rules import SET_LIKE_VIEWS

T = TypeVar("T")


class _InsertionOrdered(Set[T]):
    """The base class of the sandbox's insertion-ordered `set` and `frozenset`."""

    __slots__ = ("_items",)

    def __init__(self, items: Iterable[T] = ()) -> None:
        self._items = _collect(items)

    @classmethod
    def _from_iterable(cls, it: Iterable[Any]) -> Any:
        return cls(it)

    def __contains__(self, item: object) -> bool:
        return item in self._items

    def __iter__(self) -> Iterator[T]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, _InsertionOrdered):
            charge_items(len(self))
            return self._items.keys() == other._items.keys()
        if METER.semantics < SET_LIKE_VIEWS or not isinstance(other, Set):
            return NotImplemented
        return len(self) == len(other) and self.issubset(other)  # for example, a dict's keys

    def __repr__(self) -> str:
        return f"{{{', '.join(map(repr, self._items))}}}" if self._items else f"{self._name()}()"

    @classmethod
    def _name(cls) -> str:
        return cls.__name__

    def union(self, *others: Iterable[T]) -> Any:
        """Return the items that are in this set or in any of the others."""
        charge_items(len(self))
        result = dict(self._items)
        for other in others:
            result |= _collect(other)
        return self._of(result)

    def intersection(self, *others: Iterable[Any]) -> Any:
        """Return the items that are in this set and in all of the others."""
        charge_items(len(self) * (1 + len(others)))
        kept = [_collect(other) for other in others]
        if len(kept) == 1:
            (only,) = kept
            return self._of({item: None for item in self._items if item in only})
        return self._of({item: None for item in self._items if all(item in other for other in kept)})

    def difference(self, *others: Iterable[Any]) -> Any:
        """Return the items that are in this set and in none of the others."""
        charge_items(len(self) * (1 + len(others)))
        gone = [_collect(other) for other in others]
        if len(gone) == 1:
            (only,) = gone
            return self._of({item: None for item in self._items if item not in only})
        return self._of({item: None for item in self._items if not any(item in other for other in gone)})

    def symmetric_difference(self, other: Iterable[T]) -> Any:
        """Return the items that are in exactly one of the two sets."""
        found = _collect(other)
        charge_items(len(self) + len(found))
        mine = {item: None for item in self._items if item not in found}
        return self._of(mine | {item: None for item in found if item not in self._items})

    def issubset(self, other: Iterable[Any]) -> bool:
        """Return whether every item of this set is in `other`."""
        found = _collect(other)
        charge_items(len(self))
        return self._items.keys() <= found.keys()

    def issuperset(self, other: Iterable[Any]) -> bool:
        """Return whether every item of `other` is in this set."""
        return _collect(other).keys() <= self._items.keys()

    def copy(self) -> Any:
        """Return a shallow copy."""
        return self.union()

    def _of(self, items: dict[Any, None]) -> Any:
        made = type(self)()
        made._items = items
        return made

    def __or__(self, other: Set[Any]) -> Any:
        return self.union(other) if isinstance(other, Set) else NotImplemented

    def __and__(self, other: Set[Any]) -> Any:
        return self.intersection(other) if isinstance(other, Set) else NotImplemented

    def __rand__(self, other: Iterable[Any]) -> Any:
        return Set.__and__(self, metered(other)) if isinstance(other, Iterable) else NotImplemented  # type: ignore[operator]

    def __sub__(self, other: Set[Any]) -> Any:
        return self.difference(other) if isinstance(other, Set) else NotImplemented

    def __xor__(self, other: Set[Any]) -> Any:
        return self.symmetric_difference(other) if isinstance(other, Set) else NotImplemented

    def __le__(self, other: Set[Any]) -> bool:
        return self.issubset(other) if isinstance(other, Set) else NotImplemented

    def __ge__(self, other: Set[Any]) -> bool:
        return self.issuperset(other) if isinstance(other, Set) else NotImplemented


class FrozenSet(_InsertionOrdered[T]):
    """The insertion-ordered replacement for `frozenset` in author code."""

    __slots__ = ()

    def __hash__(self) -> int:
        return self._hash()


class PlainSet(_InsertionOrdered[T], MutableSet[T]):
    """The insertion-ordered replacement for `set` in author code."""

    __slots__ = ()
    __hash__ = None  # type: ignore[assignment]

    def add(self, value: T) -> None:
        """Add an item. A new item goes at the end."""
        self._items[charge_hash(value)] = None

    def discard(self, value: Any) -> None:
        """Remove an item if it is present."""
        self._items.pop(charge_hash(value), None)

    def remove(self, value: Any) -> None:
        """Remove an item. Raises KeyError if it is missing."""
        del self._items[charge_hash(value)]

    def pop(self) -> T:
        """Remove and return the oldest item. Raises KeyError if the set is empty."""
        for item in self._items:
            del self._items[item]
            return item
        raise KeyError("pop from an empty set")

    def clear(self) -> None:
        """Remove all items."""
        self._items.clear()

    def update(self, *others: Iterable[T]) -> None:
        """Add all items of the others."""
        for other in others:
            self._items |= _collect(other)

    def difference_update(self, *others: Iterable[Any]) -> None:
        """Remove all items of the others."""
        self._items = self.difference(*others)._items

    def intersection_update(self, *others: Iterable[Any]) -> None:
        """Keep only the items that are in all of the others."""
        self._items = self.intersection(*others)._items

    def symmetric_difference_update(self, other: Iterable[T]) -> None:
        """Keep only the items that are in exactly one of the two sets."""
        self._items = self.symmetric_difference(other)._items

    def __ior__(self, other: Any) -> Any:  # type: ignore[misc]
        self.update(other)
        return self

    def __iand__(self, other: Any) -> Any:  # type: ignore[misc]
        self.intersection_update(other)
        return self

    def __isub__(self, other: Any) -> Any:  # type: ignore[misc]
        self.difference_update(other)
        return self

    def __ixor__(self, other: Any) -> Any:  # type: ignore[misc]
        if isinstance(other, Set) and not isinstance(other, _InsertionOrdered):
            charge_visited(len(other))
        return super().__ixor__(other)


for _kind, _known_as in ((PlainSet, "set"), (FrozenSet, "frozenset")):
    _kind.__name__ = _kind.__qualname__ = _known_as


def _collect(items: Iterable[T]) -> dict[T, None]:
    if isinstance(items, _InsertionOrdered):
        charge_items(len(items))
        return dict(items._items)
    found: dict[T, None] = {}
    for item in items:
        METER.steps_left = steps_left = METER.steps_left - 1
        if steps_left < 0:
            METER.exhausted()
        found[charge_hash(item)] = None
    return found
