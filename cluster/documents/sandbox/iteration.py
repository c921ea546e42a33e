"""How author code iterates: lazy iterators, and taking all items of an iterable.

Work is charged item by item, before the item is taken, so an endless iterator ends with the budget.

Invariant: every step of a lazy iterator that runs inside another one counts as a call. A chain of them is as bounded as
recursion is. (The interpreter's own `map` and `zip` would recurse in C.)
"""

from __future__ import annotations

import collections.abc
import functools
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, Generic, TypeVar

from cluster.documents.meter import METER, charge_items, charge_visited, enter_call, leave_call
from cluster.documents.sandbox.constants import ConstantDict, ConstantList, ConstantSet
from cluster.documents.sandbox.ordered_sets import FrozenSet, PlainSet
from cluster.documents.state import Dict, List
from cluster.documents.state.errors import known_as

T = TypeVar("T")
ItemT = TypeVar("ItemT", covariant=True)

_EMPTY: Final[dict[int, int]] = {}
DICT_VALUES: Final[Any] = type(_EMPTY.values())
DICT_VIEWS: Final[tuple[Any, ...]] = (type(_EMPTY.keys()), type(_EMPTY.items()), DICT_VALUES)
SIZED_TYPES: Final[frozenset[Any]] = frozenset(
    {list, tuple, dict, str, bytes, range, PlainSet, FrozenSet, ConstantList, ConstantDict, ConstantSet, *DICT_VIEWS}
)
"""Types whose length is known before their items are taken, so that all items are charged at once."""
_SEQUENCES: Final = (str, bytes, list, tuple)


@known_as("iterator")
class Lazy(Iterator[ItemT], Generic[ItemT]):
    """An iterator over a generator whose body is counted: what a generator expression, `map` or `filter` gives."""

    __slots__ = ("_generator",)
    _moot_shown = "<Lazy>"
    """What it is shown as in code of format 1."""

    def __init__(self, generator: collections.abc.Generator[ItemT, Any, Any]) -> None:
        self._generator: collections.abc.Generator[ItemT, Any, Any] = generator

    def __iter__(self) -> Iterator[ItemT]:
        return self

    def __next__(self) -> ItemT:
        METER.calls_left = calls_left = METER.calls_left - 1
        if calls_left < 0:
            METER.exhausted()
        try:
            return next(self._generator)
        finally:
            METER.calls_left = calls_left + 1

    def unwrapped(self) -> Iterator[ItemT]:
        """The generator itself, for a consumer that has counted the call."""
        return self._generator


@known_as("generator")
class Generator(Lazy[ItemT]):
    """What a generator function of an author gives."""

    __slots__ = ()

    def send(self, value: Any) -> ItemT:
        """Go on with a value for the `yield` that it stands at."""
        METER.calls_left = calls_left = METER.calls_left - 1
        if calls_left < 0:
            METER.exhausted()
        try:
            return self._generator.send(value)
        finally:
            METER.calls_left = calls_left + 1

    def close(self) -> None:
        """End it where it stands."""
        self._generator.close()


def generator(function: Callable[..., Any]) -> Callable[..., Any]:
    """Decorates the generator functions of authors."""

    @functools.wraps(function)
    def make(*arguments: Any, **named: Any) -> Generator[Any]:
        return Generator(function(*arguments, **named))

    return make


def list_of(items: Iterable[T]) -> list[T]:
    """All items as a new list. Each is charged before it is taken."""
    kind = items.__class__
    if kind in SIZED_TYPES:
        charge_items(len(items))  # type: ignore[arg-type]
        return list(items)
    if kind is Lazy:
        enter_call()
        source: Iterable[T] = Lazy.unwrapped(items)  # type: ignore[arg-type]
        found = list(source)  # its body is counted
        leave_call()
        return found
    found = []
    for item in items:
        METER.steps_left = steps_left = METER.steps_left - 1
        if steps_left < 0:
            METER.exhausted()
        found.append(item)
    return found


def charge_copy(value: T) -> T:
    """Return `value` after charging for a copy of all of it."""
    if value.__class__ in SIZED_TYPES or isinstance(value, _SEQUENCES):
        charge_items(len(value))  # type: ignore[arg-type]
    return value


def charge_rest(value: T) -> T:
    """Return the subject of a pattern with `*rest` or `**rest`, after charging for the types that `charge_copy` leaves out."""
    if value.__class__ not in SIZED_TYPES and isinstance(value, dict | collections.deque | Dict | List):
        charge_visited(len(value))
    return value


def unpacked(items: Iterable[T]) -> Iterable[T]:
    """The operand of `*`."""
    return items if charge_copy(items).__class__ in SIZED_TYPES else list_of(items)


def spread(rows: Iterable[Iterable[T]]) -> Lazy[Iterable[T]]:
    """The rows of a loop whose target has a `*`."""
    return Lazy(unpacked(row) for row in rows)


def unpacked_mapping(items: Mapping[str, T]) -> Mapping[str, T]:
    """The operand of `**`."""
    charge_items(len(items))
    return items
