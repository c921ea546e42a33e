"""Bounds the cost of quoting an author's value in an error message.

Python's `repr` is not metered. It overflows the stack on a deeply nested value, and takes exponential time if each level
contains the next one twice.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from functools import partial
from itertools import chain, islice
from typing import Any, Final

from cluster.documents.meter import METER

LEVELS_MAX: Final = 64
PARTS_MAX: Final = 10_000
_DICT_VIEWS: Final[tuple[type[Any], ...]] = (type({}.keys()), type({}.values()), type({}.items()))


def quoted(value: object) -> str:
    """Return the repr of a value, or its class if that would be too expensive."""
    return repr(value) if is_quotable(value) else f"a large {type(value).__name__}"


def is_quotable(value: object) -> bool:
    """Whether a value is small enough for `repr`. Always true before bundle format 4, since a `__repr__` costs steps."""
    if METER.semantics < 4:
        return True
    level, left = [value], PARTS_MAX
    for _ in range(LEVELS_MAX):
        level = list(islice(chain.from_iterable(map(_parts, level)), left))
        left -= len(level)
        if not level:
            return left > 0
    return False


def _parts(value: Any) -> Iterable[object]:
    """The values that `repr` would visit next."""
    if isinstance(value, tuple):
        return tuple.__iter__(value)  # a named tuple may override it
    if isinstance(value, (list, deque, *_DICT_VIEWS)):
        return iter(value)
    if isinstance(value, dict):
        return chain(value, value.values())
    if isinstance(value, BaseException):
        return (*value.args, *vars(value).values())
    if isinstance(value, partial):
        return value.func, value.args, value.keywords
    kind = type(value)
    for attribute in ("__dataclass_fields__", "__struct_fields__", "__match_args__"):
        if names := getattr(kind, attribute, None):
            return [getattr(value, name, None) for name in names]
    return (value._items,) if hasattr(kind, "_items") else ()  # Moot's own containers
