"""`OrderedSet`: a set that iterates in insertion order, which is the same on every replica.

Built-in sets are rejected wherever their order would be observable, because it differs between processes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, MutableSet, Sized
from collections.abc import Set as AbstractSet
from typing import Any, Generic, TypeVar

from cluster.documents.meter import ITEMS_PER_STEP, METER, charge_copied, check_affordable, paced
from cluster.documents.state.iterables import metered
from cluster.documents.state.journal import ADD, REMOVE, REPLACE
from cluster.documents.state.large_values import FLAT_TYPES, charge_key
from cluster.documents.state.locations import log
from cluster.documents.state.node import check_depth, copied_from, stored, stored_plain
from cluster.documents.state.types import Schema, StateType, expected, kept_for
from cluster.documents.state.values.dicts import Keyed
from cluster.documents.state.values.local_keys import MAY_BE_LOCAL, in_utc
from cluster.documents.stored_formats.rules import EXTENDED_FIELD_TYPES, FULL_METERING

S = TypeVar("S")
T = TypeVar("T")


def refuse_builtin_set(values: object) -> None:
    """Raise TypeError for a built-in set, whose order differs between processes."""
    if isinstance(values, set | frozenset):
        raise TypeError("the order of a set differs between replicas: use OrderedSet, a list or sorted(...)")


def _charge_values(values: Iterable[T], *, changes: bool = False) -> Iterable[T]:
    """Charge for values that are about to be scanned or, with `changes`, added or discarded one at a time."""
    if not isinstance(values, Sized):
        if METER.semantics < FULL_METERING:
            return values
        return map(charge_key, metered(values))

    charge_copied(len(values) * (ITEMS_PER_STEP if changes else 2))
    kind: type = type(values)
    is_flat = kind in (list, tuple) and FLAT_TYPES.issuperset(map(type, values))
    if is_flat or METER.semantics < FULL_METERING or isinstance(values, OrderedSet | range | str):
        return values
    return map(charge_key, values)


def _collect_operand(values: Iterable[T]) -> list[T]:
    """Collect an operand of `|`. Building the result charges for the values afterwards."""
    if not isinstance(values, Sized):
        return list(metered(values))
    check_affordable(2 * len(values) // ITEMS_PER_STEP)
    return list(values)


class OrderedSet(Keyed, MutableSet[T], Generic[T]):
    """A set that iterates in insertion order. Operators such as union return an OrderedSet in which the values of the left
    operand come first.
    """

    __slots__ = ("_type",)

    def __init__(self, values: Iterable[T] = ()) -> None:
        """Create a detached set. Its values are validated when it is stored. Raises TypeError for a built-in set."""
        refuse_builtin_set(values)
        self._start(dict.fromkeys(_charge_values(values)))
        self._type: OrderedSetType | None = None

    def __contains__(self, value: object) -> bool:
        self._check_live()
        return (in_utc(value) if isinstance(value, MAY_BE_LOCAL) and self._type is not None else value) in self._items

    def __iter__(self) -> Iterator[T]:
        self._check_live()
        values: Iterator[T] = iter(self._items)
        return values

    def __reversed__(self) -> Iterator[T]:
        self._check_live()
        return iter(reversed(self._items))

    def __repr__(self) -> str:
        return f"OrderedSet({list(self._items)!r})"

    __hash__ = None  # type: ignore[assignment]

    def add(self, value: T) -> None:
        """Add a value; an existing value keeps its place."""
        journal = self._writing()
        admitted = value if self._type is None else self._type.item.admit(value)
        if admitted in self._items:
            return
        if journal is not None:
            assert self._type is not None
            item_type = self._type.item
            plain = item_type.to_plain(admitted)
            log(journal, self, item_type.size(admitted), 0, ADD, (len(self._items),), item_type, plain, None)
        self._insert(admitted, None, journal)

    def discard(self, value: T) -> None:
        """Remove a value if present."""
        journal = self._writing()
        if (in_utc(value) if isinstance(value, MAY_BE_LOCAL) and self._type is not None else value) not in self._items:
            return
        admitted = value if self._type is None else self._moot_admitted(self._type.item, value)
        if journal is not None:
            assert self._type is not None
            journal.charge_for(len(self._items))
            at, held = next((at, present) for at, present in enumerate(self._items) if present == admitted)
            log(journal, self, 0, self._type.item.size(held), REMOVE, (at,), None, None, held)
        self._delete(admitted, journal)

    def pop(self) -> T:
        """Remove and return the oldest value.

        Raises KeyError if the set is empty.
        """
        self._check_live()
        if not self._items:
            raise KeyError("the set is empty")
        value: T = next(iter(self._items))
        self.discard(value)
        return value

    def clear(self) -> None:
        """Remove all values."""
        journal = self._writing()
        if journal is not None:
            assert self._type is not None
            journal.charge_for(len(self._items))
            log(journal, self, 5, self._type.size(self), REPLACE, (), self._type, [], self._moot_snapshot())
        self._reset(journal)

    def update(self, *others: Iterable[T]) -> None:
        """Add the values of `others` in order."""
        for other in others:
            refuse_builtin_set(other)
            for value in list(_charge_values(other, changes=True)):
                self.add(value)

    @classmethod
    def _from_iterable(cls, values: Iterable[Any]) -> OrderedSet[Any]:
        return OrderedSet(values)

    def __or__(self, other: Iterable[S]) -> OrderedSet[T | S]:
        refuse_builtin_set(other)
        return OrderedSet([*self, *_collect_operand(other)])

    def __ror__(self, other: Iterable[S]) -> OrderedSet[T | S]:
        refuse_builtin_set(other)
        return OrderedSet([*_collect_operand(other), *self])

    def __and__(self, other: Iterable[Any]) -> OrderedSet[T]:
        kept = other if isinstance(other, AbstractSet) else dict.fromkeys(_charge_values(other))
        return OrderedSet([value for value in _charge_values(self) if value in kept])

    __rand__ = __and__

    def __sub__(self, other: Iterable[Any]) -> OrderedSet[T]:
        dropped = other if isinstance(other, AbstractSet) else dict.fromkeys(_charge_values(other))
        return OrderedSet([value for value in _charge_values(self) if value not in dropped])

    def __rsub__(self, other: Iterable[Any]) -> OrderedSet[Any]:
        refuse_builtin_set(other)
        return OrderedSet([value for value in _charge_values(other) if value not in self])

    def __xor__(self, other: Iterable[S]) -> OrderedSet[T | S]:
        refuse_builtin_set(other)
        right = OrderedSet(other)
        return OrderedSet([*(self - right), *(right - self)])

    __rxor__ = __xor__

    def __ior__(self, other: Iterable[Any]) -> OrderedSet[T]:  # type: ignore[misc]
        self.update(other)
        return self

    def __iand__(self, other: AbstractSet[Any]) -> OrderedSet[T]:  # type: ignore[misc]
        for value in [value for value in _charge_values(self, changes=True) if value not in other]:
            self.discard(value)
        return self

    def __isub__(self, other: Iterable[Any]) -> OrderedSet[T]:
        for value in list(_charge_values(other, changes=True)):
            self.discard(value)
        return self

    def __ixor__(self, other: Iterable[Any]) -> OrderedSet[T]:  # type: ignore[misc]
        refuse_builtin_set(other)
        for value in dict.fromkeys(_charge_values(other, changes=True)):
            if value in self:
                self.discard(value)
            else:
                self.add(value)
        return self

    def union(self, *others: Iterable[T]) -> OrderedSet[T]:
        """The union, in order of first appearance."""
        result = OrderedSet(self)
        result.update(*others)
        return result

    def _moot_snapshot(self) -> list[T]:
        return list(self._items)

    def _clone(self, depth: int = 0) -> OrderedSet[T]:
        charge_copied(2 * len(self._items))
        copied: OrderedSet[T] = OrderedSet()
        copied._items = self._items.copy()
        copied._type = self._type
        return copied_from(self, copied)


class OrderedSetType(StateType):
    """The state type of `OrderedSet[T]`, where T is immutable. Its JSON form is an array in insertion order.

    Some types have values that are equal but distinguishable, such as the decimals 1.0 and 1.00. Of such values, the set keeps
    the first. Bundle format 1 does not support sets of these types.
    """

    __slots__ = ("item",)

    leaf = False
    exact = False
    flat = True

    def __init__(self, item: StateType) -> None:
        super().__init__(f"OrderedSet[{item.name}]")
        if not item.leaf or not (item.exact or METER.semantics >= EXTENDED_FIELD_TYPES):
            raise TypeError(
                f"{self.name}: the values of a set must be immutable: use tuple[T, ...] instead of a list, or a Table"
            )
        self.item = item

    def admit(self, value: Any, depth: int = 0) -> OrderedSet[Any]:
        check_depth(depth)
        refuse_builtin_set(value)
        if not isinstance(value, AbstractSet | list | tuple):
            raise expected(self.name, value)
        made = self.make([self.item.admit(item) for item in value])
        if isinstance(value, OrderedSet):
            stored(value)
        return copied_from(value, made)

    def take(self, value: Any) -> OrderedSet[Any]:
        if isinstance(value, OrderedSet) and value._type is None:  # created by the author and not yet validated
            value._items = dict.fromkeys([self.item.admit(item) for item in value])
            value._type = self
        if (kept := kept_for(value, self)) is not None:
            return kept  # type: ignore[no-any-return]
        made = self.admit(value)
        if isinstance(value, list):
            stored_plain(value, made)
        return made

    def make(self, values: list[Any]) -> OrderedSet[Any]:
        """Return a detached set of validated values."""
        charge_copied(2 * len(values))
        made: OrderedSet[Any] = OrderedSet()
        made._items = dict.fromkeys(values)
        made._type = self
        return made

    def empty(self) -> OrderedSet[Any]:
        """Return an empty, detached set."""
        return self.make([])

    def to_plain(self, value: Any) -> list[Any]:
        return list(map(self.item.to_plain, paced(value._items)))

    def from_plain(self, plain: Any) -> OrderedSet[Any]:
        if type(plain) is not list:
            raise expected(self.name, plain)
        made = self.make(self.item.from_plains(plain))
        if len(made._items) != len(plain):
            raise ValueError("the set has a duplicate value")
        return made

    def plain_to_json(self, plain: Any) -> list[Any]:
        return list(map(self.item.plain_to_json, paced(plain)))

    def from_json(self, value: Any, depth: int = 0) -> OrderedSet[Any]:
        check_depth(depth)
        if type(value) is not list:
            raise expected(f"an array ({self.name})", value)
        made = self.make([self.item.from_json(item) for item in paced(value)])
        if len(made._items) != len(value):
            raise ValueError("the set has a duplicate value")
        return made

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "array", "items": self.item.json_schema(definitions), "uniqueItems": True}

    def size(self, value: Any) -> int:
        return 5 + self.item.sizes(value._items)
