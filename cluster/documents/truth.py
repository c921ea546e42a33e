"""Fails a truth test whose result cannot depend on the value, such as `if not self.is_owner` without the call.

Conditions in author code call `tested` (see sandbox/rewrite/conditions.py), and so does each library function that tests an
author's value.

Invariant: the checks take no steps, run no author code, and have no effect before `CHECKED_TRUTH`.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from io import IOBase
from types import FunctionType, GenericAlias, NoneType
from typing import Any, Final, TypeVar

from cluster.documents.meter import METER
from cluster.documents.stored_formats.rules import CHECKED_TRUTH

T = TypeVar("T")

_OPTIONAL: Final = "To test whether there is one, write `is not None`"
_UNCALLED: Final = f"a policy, method or function is always true: call it, as in `self.is_owner(ctx.sender)`. {_OPTIONAL}"
_UNCONSUMED: Final = f"a generator or iterator is always true: write `any(...)`, `all(...)` or `list(...)`. {_OPTIONAL}"
_UNAWAITED: Final = f"a coroutine, ask, message or timer is always true: `await` it, and test the result. {_OPTIONAL}"

_PLAIN: Final = frozenset({bool, NoneType, int, float, str, bytes, list, tuple, dict})
_EXEMPT: Final = (type, GenericAlias, Enum, IOBase)
"""Values that may be callable or iterators, but that nobody mistakes for a result."""
_AWAITABLE: Final[set[type]] = set()


class TruthError(Exception):
    """The error of a truth test that always has the same result.

    Author code cannot catch it, because `except Exception` around an access check would skip that check.
    """


def awaitable(kind: type[T]) -> type[T]:
    """Mark a class whose instances a flow awaits."""
    _AWAITABLE.add(kind)
    return kind


def tested(value: T) -> T:
    """Return a value that is about to be tested. Raises TruthError for a function, an iterator or an awaitable."""
    kind = type(value)
    if kind in _PLAIN:
        return value
    if kind in _AWAITABLE:
        _refuse(_UNAWAITED)
    elif callable(value) and _is_always_true(value):
        _refuse(_UNCALLED)
    elif hasattr(value, "__next__") and _is_always_true(value):
        _refuse(_UNCONSUMED)
    return value


def truth(value: object = False, /) -> bool:
    """bool(value). Raises TruthError."""
    return value is NotImplemented or bool(tested(value))  # see portable/not_implemented.py


def checking(function: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function that is about to be called, with `truth` in place of `bool`."""
    return truth if function is bool else function


def _is_always_true(value: object) -> bool:
    """Return whether a callable or an iterator has no truth of its own, and is not exempt."""
    kind = type(value)
    if issubclass(kind, _EXEMPT) or kind.__module__ == "typing":
        return False
    if kind is FunctionType:
        return not hasattr(value, "_moot_kind")  # authors see a metered constructor, such as `int`, as a class
    return not hasattr(kind, "__bool__") and not hasattr(kind, "__len__")


def _refuse(reason: str) -> None:
    if METER.semantics >= CHECKED_TRUTH:
        raise TruthError(reason)
