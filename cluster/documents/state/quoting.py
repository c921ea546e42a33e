"""Bounds the cost of quoting an author's value in an error message.

Python's `repr` is not metered. It overflows the stack on a deeply nested value, and takes exponential time if each level
contains the next one twice.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable
from functools import partial
from itertools import chain, islice
from types import MappingProxyType, MethodType
from typing import Any, Final, get_args

from cluster.documents.meter import METER
from cluster.documents.state.large_values import FLAT_TYPES, LEVELS_MAX, TYPE_EXPRESSIONS, charge_parts
from cluster.documents.stored_formats.rules import BOUNDED_ERRORS

PARTS_MAX: Final = 10_000
CHARACTERS_PER_PART: Final = 1024
_ITERATED: Final[tuple[type[Iterable[object]], ...]] = (list, deque, type({}.keys()), type({}.values()), type({}.items()))


def abridge(value: object) -> object:
    """Return the value, or a placeholder if its repr would be too expensive."""
    return value if is_quotable(value) else f"<a large {type(value).__name__}>"


def is_quotable(value: object) -> bool:
    """Whether a value is small enough for `repr`. Always true before bundle format 4, since a `__repr__` costs steps."""
    if METER.semantics < BOUNDED_ERRORS:
        return True
    level = [value]
    left = PARTS_MAX
    for _ in range(LEVELS_MAX):
        level = list(islice(chain.from_iterable(map(_parts, level)), left))
        left -= len(level) + sum(len(each) // CHARACTERS_PER_PART for each in level if isinstance(each, str | bytes))
        if not level or left <= 0:
            return left > 0
    return False


def charge_quote(value: object) -> None:
    """Charge for a large value that Python's own code may hash or quote."""
    if type(value) not in FLAT_TYPES:
        charge_parts(value, _parts)


def _parts(value: Any) -> Iterable[object]:
    """The values that `repr` would visit next."""
    if isinstance(value, tuple):
        return tuple.__iter__(value)  # a named tuple may override it
    if isinstance(value, _ITERATED):
        return iter(value)
    if isinstance(value, dict | MappingProxyType):
        return chain(value, value.values(), [value.default_factory] if isinstance(value, defaultdict) else ())
    if isinstance(value, MethodType):
        return (value.__self__,)
    if isinstance(value, TYPE_EXPRESSIONS):
        return get_args(value)
    if isinstance(value, OSError):
        return (*value.args, value.errno, value.strerror, value.filename, value.filename2)
    if isinstance(value, BaseException):
        return (*value.args, *vars(value).values())
    if isinstance(value, partial):
        return value.func, value.args, value.keywords

    kind = type(value)
    for attribute in ("__dataclass_fields__", "__struct_fields__", "__match_args__"):
        if names := getattr(kind, attribute, None):
            return [getattr(value, name, None) for name in names]
    return (value._items,) if hasattr(kind, "_items") else ()  # Moot's own containers
