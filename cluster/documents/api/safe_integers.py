"""Rejects the integers that a JavaScript handler would receive as strings, although it declares them as numbers.

TypeScript's `int` and `bigint` have the same 64-bit state type. A manifest tells them apart by listing the paths of the former
in a function's `safe_integers`, such as `items.*.count`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from cluster.documents.state.values.scalars import JSON_INT_MAX

_LONG_INTEGER: Final = re.compile(r"-?[0-9]{16,19}")


def safe_integers_of(function: Callable[..., Any]) -> tuple[str, ...]:
    """Return the paths that a function's manifest entry lists. A Python function has none."""
    return getattr(function, "_moot_safe_integers", ())


def unsafe_integer(paths: Iterable[str], arguments: Mapping[str, Any]) -> str:
    """Return an error message for the first integer at these paths of JSON arguments that exceeds 2**53 - 1, or ""."""
    for path in paths:
        if found := _find(path.split("."), arguments):
            # Routes store this message in their outcome, so it must not change.
            return f"{found.removeprefix('.')}: a JavaScript number cannot hold an integer beyond 2**53 - 1; declare a bigint"
    return ""


def _find(steps: Sequence[str], value: Any) -> str | None:
    """Return the location of an unsafe integer within a value, or None."""
    if not steps:
        return "" if isinstance(value, str) and _LONG_INTEGER.fullmatch(value) and abs(int(value)) > JSON_INT_MAX else None
    step, *rest = steps
    if step != "*":
        found = _find(rest, value.get(step)) if isinstance(value, dict) else None
        return None if found is None else f".{step}{found}"
    members = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for name, member in members:
        if (found := _find(rest, member)) is not None:
            return f"[{name!a}]{found}"
    return None
