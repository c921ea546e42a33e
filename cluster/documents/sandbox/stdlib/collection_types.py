"""A metered version of the `collections` module, with the same results as Python's.

The classes subclass Python's own, so a Counter works wherever a dict does. Work that is proportional to the size of the
operands is charged before it is done.
"""

from __future__ import annotations

import collections
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from cluster.documents.meter import ITEMS_PER_STEP, METER, charge, charge_items, charge_since, charge_visited, with_allowance
from cluster.documents.portable.searches import search
from cluster.documents.portable.sorting import is_totally_ordered, sort
from cluster.documents.sandbox.builtin_methods import guarded_method
from cluster.documents.sandbox.constants import check_mutable
from cluster.documents.sandbox.costs import COMPARED_PER_STEP, charge_hash, charge_traversal
from cluster.documents.sandbox.iteration import Lazy, list_of
from cluster.documents.sandbox.rewrite.instrument import KEYED_METHODS
from cluster.documents.state import Dict
from cluster.documents.stored_formats.rules import FULL_METERING, PORTABILITY

NAMED_TUPLE_STEPS: Final = 1_000


class Counter(collections.Counter[Any]):
    """A metered `collections.Counter`."""

    def update(self, iterable: Any = None, /, **named: int) -> None:
        """Add counts."""
        self._count(iterable, 1)
        if named:
            self._count(named, 1)

    def subtract(self, iterable: Any = None, /, **named: int) -> None:
        """Subtract counts."""
        self._count(iterable, -1)
        self._count(named, -1)

    def _count(self, items: Any, sign: int) -> None:
        if items.__class__ is not list and isinstance(items, Mapping):
            charge(len(items))
            for key, count in items.items():
                self[key] = self.get(key, 0) + sign * count
        elif items is not None:
            for item in list_of(items):
                before = METER.steps_left
                charge_hash(item)
                steps = before - METER.steps_left
                count = dict.get(self, item, 0) + sign
                if steps:  # it is hashed again
                    charge(steps)
                self[item] = count

    def most_common(self, n: int | None = None) -> list[tuple[Any, int]]:
        """Return the items and their counts, most common first."""
        charge(len(self) * len(self).bit_length() // 16)
        charge_traversal(list(self.values()), time_steps=2 * len(self).bit_length())
        if METER.semantics < PORTABILITY or is_totally_ordered(self.values()):
            return super().most_common(n)
        items = list(self.items())
        sort(items, lambda item: item[1], reverse=True)
        return items if n is None else items[: max(n, 0)]

    def elements(self) -> Lazy[Any]:
        """Yield each item as many times as its count."""
        return Lazy(item for item, count in self.items() for _ in range(count) if not charge(1))  # type: ignore[func-returns-value]

    def total(self) -> int:
        """Return the sum of all counts."""
        charge_items(len(self))
        return super().total()

    def copy(self) -> Any:
        """Return a shallow copy."""
        charge_items(4 * len(self))
        return super().copy()


def _counted(name: str) -> Callable[..., Any]:
    """Wrap a Counter operator so that it is metered and returns a metered Counter."""
    native = getattr(collections.Counter, name)

    def operate(self: Counter, *other: Any) -> Any:
        charge(len(self) + sum(len(one) for one in other if isinstance(one, dict)))
        charge_visited(sum(len(one) for one in other if isinstance(one, Dict)))
        found = native(self, *other)
        if found is self or not isinstance(found, dict):
            return found
        made = Counter()
        dict.update(made, found)
        return made

    return operate


for _operator in ("add", "sub", "or", "and", "pos", "neg", "iadd", "isub", "ior", "iand"):
    setattr(Counter, f"__{_operator}__", _counted(f"__{_operator}__"))


def _compared(name: str) -> Callable[..., Any]:
    """Wrap a Counter comparison. It scans both operands, but instrumentation charges only for the left one."""
    native = getattr(collections.Counter, name)

    def compare(self: Counter, other: Any) -> Any:
        if isinstance(other, Counter):
            charge_visited(len(other) - len(self))
        return native(self, other)

    return compare


for _operator in ("eq", "le", "ge"):
    setattr(Counter, f"__{_operator}__", _compared(f"__{_operator}__"))


class _FromKeys:
    """A mixin that gives a mapping class a metered `fromkeys` constructor."""

    @classmethod
    def fromkeys(cls, iterable: Iterable[Any], value: Any = None) -> Any:
        """Return a mapping in which each of these keys has the same value."""
        made: Any = cls()
        for key in list_of(iterable):
            made[charge_hash(key)] = value
        return made


class DefaultDict(_FromKeys, collections.defaultdict[Any, Any]):
    """A metered `collections.defaultdict`."""

    def __init__(self, factory: Callable[[], Any] | None = None, /, *items: Any, **named: Any) -> None:
        super().__init__(factory)
        guarded_method(self, "update")(*items, **named)

    def copy(self) -> Any:
        """Return a shallow copy."""
        charge_items(4 * len(self))
        return super().copy()


class OrderedDict(_FromKeys, collections.OrderedDict[Any, Any]):
    """A metered `collections.OrderedDict`."""

    def __init__(self, *items: Any, **named: Any) -> None:
        super().__init__()
        guarded_method(self, "update")(*items, **named)

    def copy(self) -> Any:
        """Return a shallow copy."""
        charge_items(4 * len(self))
        return super().copy()


def _keyed(native: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a method so that it charges for its key, which instrumentation misses in `Counter.get(counts, key)`."""

    def method(self: Any, /, *arguments: Any, **named: Any) -> Any:
        charge_hash(arguments[0] if arguments else named.get("key"))
        if native is not dict.get:
            check_mutable(self)
        return native(self, *arguments, **named)

    return method


for _mapping in (Counter, DefaultDict, OrderedDict):
    for _name in KEYED_METHODS:
        setattr(_mapping, _name, _keyed(getattr(_mapping.__base__, _name)))


class Deque(collections.deque[Any]):
    """A metered `collections.deque`."""

    __slots__ = ()

    def __init__(self, iterable: Iterable[Any] = (), maxlen: int | None = None) -> None:
        super().__init__(list_of(iterable), maxlen)

    def extend(self, iterable: Iterable[Any]) -> None:
        """Append the items."""
        super().extend(list_of(iterable))

    def extendleft(self, iterable: Iterable[Any]) -> None:
        """Prepend the items one at a time."""
        super().extendleft(list_of(iterable))

    def __getitem__(self, place: Any) -> Any:
        charge(len(self) // 4096)
        return super().__getitem__(place)

    def __mul__(self, count: int) -> Any:
        charge_items(len(self) * max(count, 0))
        return super().__mul__(count)

    def __rmul__(self, count: int) -> Any:
        if METER.semantics >= FULL_METERING and isinstance(count, int):
            charge_since(FULL_METERING, len(self) * max(count, 0) // ITEMS_PER_STEP)
        return super().__rmul__(count)

    def __imul__(self, count: int) -> Any:
        charge_items(len(self) * max(count, 0))
        return super().__imul__(count)


def _linear(name: str) -> Callable[..., Any]:
    """Return a metered version of a deque method that takes linear time."""
    native = getattr(collections.deque, name)

    def method(self: Deque, *arguments: Any) -> Any:
        charge(len(self) // COMPARED_PER_STEP)
        if arguments and name not in ("rotate", "insert", "__add__", "__iadd__"):
            charge(len(self) // 2 * (1 + charge_traversal(arguments[0])))
            return search(native.__get__(self), *arguments)
        if name == "__iadd__" and METER.semantics >= FULL_METERING:
            return native(self, with_allowance(list_of, *arguments))
        if name == "__add__" and isinstance(arguments[0], Deque):
            charge_visited(len(arguments[0]))
        return native(self, *arguments)

    return method


for _name in ("insert", "remove", "index", "count", "reverse", "rotate", "copy", "__contains__", "__add__", "__iadd__"):
    setattr(Deque, _name, _linear(_name))


def namedtuple(
    typename: str, field_names: Any, *, rename: bool = False, defaults: Iterable[Any] | None = None
) -> type[tuple[Any, ...]]:
    """collections.namedtuple."""
    charge(NAMED_TUPLE_STEPS)
    made: type[tuple[Any, ...]] = collections.namedtuple(typename, field_names, rename=rename, defaults=defaults)  # type: ignore[misc, arg-type]
    return made


for _kind, _known_as in ((DefaultDict, "defaultdict"), (Deque, "deque")):
    _kind.__name__ = _kind.__qualname__ = _known_as

COLLECTIONS: Final[dict[str, object]] = {
    "Counter": Counter,
    "OrderedDict": OrderedDict,
    "defaultdict": DefaultDict,
    "deque": Deque,
    "namedtuple": namedtuple,
}
