"""Frees reference cycles in a frozen heap without visiting the rest of it.

A node freezes the survivors of each garbage collection, so the collector never sees them again. Some cycles cannot be broken by
hand: a class refers to itself, and a stopped replica may still be in use for a moment. Their owner retires them instead. Before
a collection, the objects around them are thawed, which means that they become young again.

Invariant: only the collector decides what is garbage. Thawing a live object costs time, but has no other effect.
"""

from __future__ import annotations

import ast
import ctypes
import gc
import sys
import weakref
from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import takewhile
from typing import Any, Final

RETRY_MS_MIN: Final = 20.0
RETRY_MS_MAX: Final = 600_000.0
"""A retired structure that survives is thawed again after a delay that doubles up to this value."""
RETIRED_MAX: Final = 16_384
"""Bounds the queue in processes that never thaw, because they run no node."""
CONTAINER_SHARE: Final = 16
"""A container is not entered if its items would exceed this fraction of a thaw. It holds data rather than structure."""

_Function: Final = ctypes.PYFUNCTYPE(None, ctypes.c_void_p)
_untrack: Final = _Function(("PyObject_GC_UnTrack", ctypes.pythonapi))
_track: Final = _Function(("PyObject_GC_Track", ctypes.pythonapi))


@dataclass(slots=True)
class _Retired:
    roots: list[weakref.ref[object]]
    objects_max: int
    due_ms: float = 0.0
    delay_ms: float = RETRY_MS_MIN


_retired: Final[deque[_Retired]] = deque(maxlen=RETIRED_MAX)


def retire(roots: Iterable[object], objects_max: int) -> None:
    """Announce that a structure will soon be garbage. Its cycles must be among the `objects_max` objects nearest its roots."""
    _retired.append(_Retired([weakref.ref(root) for root in roots], objects_max))


def drop_frames(error: BaseException) -> None:
    """Drop the traceback and the causes of a handled error. They form a cycle if one of the frames can reach the error."""
    error.__traceback__ = error.__context__ = error.__cause__ = None


def collect_young(now_ms: float) -> None:
    """Collect the objects that are not frozen, and freeze the survivors."""
    _thaw_retired(now_ms)
    # Collecting all generations would untrack the dicts that hold only plain data. They would escape the freeze, and each
    # insertion would make them young again, however large they are.
    gc.collect(0)
    gc.freeze()


def _thaw_retired(now_ms: float) -> None:
    """Expose at most one retired structure to the next collection."""
    while _retired:
        retired = _retired.popleft()
        if roots := [root for reference in retired.roots if (root := reference()) is not None]:
            if now_ms >= retired.due_ms:
                thaw(_nearest(roots, retired.objects_max))
                retired.due_ms = now_ms + retired.delay_ms
                retired.delay_ms = min(2 * retired.delay_ms, RETRY_MS_MAX)
            _retired.append(retired)
            return


def _nearest(roots: list[object], objects_max: int) -> list[object]:
    """Return the roots and the objects that they reach, breadth first."""
    found = list(roots)
    seen = set(map(id, roots))
    for source in found:
        if len(found) >= objects_max:
            break
        for target in filter(gc.is_tracked, gc.get_referents(source)):
            if id(target) not in seen:
                seen.add(id(target))
                if not _is_boundary(target, objects_max // CONTAINER_SHARE):
                    found.append(target)
    return found


def _is_boundary(value: Any, items_max: int) -> bool:
    """Return whether a value is bulk data or belongs to an imported module."""
    kind = type(value)
    if kind is dict and type(name := value.get("__name__")) is str:
        return len(value) > items_max or getattr(sys.modules.get(name), "__dict__", None) is value
    if issubclass(kind, type):
        return getattr(sys.modules.get(str(vars(value).get("__module__"))), "__dict__", {}).get(value.__name__) is value
    if issubclass(kind, (dict, list, tuple, set, frozenset, deque)):
        return len(value) > items_max
    return issubclass(kind, ast.AST)


def thaw(objects: list[object]) -> None:
    """Move objects to the young generation. `gc.unfreeze` can only move all of them."""
    addresses = list(map(id, objects))
    # No bytecode runs between the two calls, so no other thread can track an object in between, which would be fatal.
    deque(zip(map(_untrack, addresses), map(_track, addresses), strict=True), maxlen=0)


def untrack_latest(tuples: Sequence[tuple[object, ...]]) -> None:
    """Hide the tuples that were appended since the last call from the collector. What they refer to lives as long as they do.

    The interpreter untracks tuples itself, but may crash when it frees an untracked object of another type.
    """
    deque(map(_untrack, map(id, takewhile(gc.is_tracked, reversed(tuples)))), maxlen=0)
