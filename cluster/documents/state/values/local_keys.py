"""Converts local times to UTC for lookups in the state.

In Python, a skipped or repeated local time equals no time in another zone (PEP 495). Without the conversion, it would not find
the entry that was stored under it.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final

from cluster.documents.local_time.zones import ZoneInfo

MAY_BE_LOCAL: Final = (datetime, tuple)
"""The keys that `in_utc` may change. Hot paths check this first to avoid the call."""
_PARTS_MAX: Final = 16
"""The longest tuple that is converted, which costs no steps."""


def in_utc(key: Any) -> Any:
    """Convert a datetime that has a ZoneInfo, or each such element of a tuple. Return any other key unchanged."""
    if isinstance(key, tuple) and tuple.__len__(key) <= _PARTS_MAX and datetime in map(type, tuple.__iter__(key)):
        return tuple(map(_to_utc, tuple.__iter__(key))) if any(map(_is_local, tuple.__iter__(key))) else key
    return _to_utc(key)


def _is_local(value: Any) -> bool:
    return value.__class__ is datetime and value.tzinfo.__class__ is ZoneInfo


def _to_utc(value: Any) -> Any:
    if _is_local(value):
        with suppress(OverflowError):  # the state cannot hold such a time
            return value.astimezone(UTC)
    return value
