"""Metered iteration for author code: lazy iterators, and consumption of whole iterables.

Each item is charged before it is consumed, so an infinite iterator stops when the budget is exhausted.

Invariant: advancing a lazy iterator inside another one counts as a call, so a chain of iterators is bounded like recursion. The
interpreter's own `map` and `zip` would recurse in C.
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
"""The types whose length is known in advance, so that all their items can be charged up front."""
_SEQUENCES: Final = (str, bytes, list, tuple)


@known_as("iterator")
class Lazy(Iterator[ItemT], Generic[ItemT]):
    """An iterator that wraps a metered generator. Generator expressions, `map` and `filter` return one."""

    __slots__ = ("_generator",)
    _moot_shown = "<Lazy>"
    """The repr in bundle format 1."""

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
        """Return the underlying generator, for a consumer that has already counted the call."""
        return self._generator


@known_as("generator")
class Generator(Lazy[ItemT]):
    """The iterator that an author's generator function returns."""

    __slots__ = ()

    def send(self, value: Any) -> ItemT:
        """Resume the generator, with `value` as the result of the current `yield`."""
        METER.calls_left = calls_left = METER.calls_left - 1
        if calls_left < 0:
            METER.exhausted()
        try:
            return self._generator.send(value)
        finally:
            METER.calls_left = calls_left + 1

    def close(self) -> None:
        """Close the generator."""
        self._generator.close()


def generator(function: Callable[..., Any]) -> Callable[..., Any]:
    """Decorate an author's generator function so that it returns a `Generator`."""

    @functools.wraps(function)
    def make(*arguments: Any, **named: Any) -> Generator[Any]:
        return Generator(function(*arguments, **named))

    return make


def list_of(items: Iterable[T]) -> list[T]:
    """Return all items as a new list, charging for each before it is consumed."""
    kind = items.__class__
    if kind in SIZED_TYPES:
        charge_items(len(items))  # type: ignore[arg-type]
        return list(items)

    if kind is Lazy:
        enter_call()
        source: Iterable[T] = Lazy.unwrapped(items)  # type: ignore[arg-type]
        found = list(source)  # the generator's body is already metered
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
    """Charge for a full copy of `value`, and return it."""
    if value.__class__ in SIZED_TYPES or isinstance(value, _SEQUENCES):
        charge_items(len(value))  # type: ignore[arg-type]
    return value


def charge_rest(value: T) -> T:
    """Charge for the subject of a `*rest` or `**rest` pattern if `charge_copy` skips its type, and return it."""
    if value.__class__ not in SIZED_TYPES and isinstance(value, dict | collections.deque | Dict | List):
        charge_visited(len(value))
    return value


def unpacked(items: Iterable[T]) -> Iterable[T]:
    """Charge for the operand of `*`, and return its items."""
    return items if charge_copy(items).__class__ in SIZED_TYPES else list_of(items)


def spread(rows: Iterable[Iterable[T]]) -> Lazy[Iterable[T]]:
    """Meter the rows of a loop whose target is starred."""
    return Lazy(unpacked(row) for row in rows)


def unpacked_mapping(items: Mapping[str, T]) -> Mapping[str, T]:
    """Charge for the operand of `**`, and return it."""
    charge_items(len(items))
    return items
