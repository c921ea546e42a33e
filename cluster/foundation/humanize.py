"""Formats numbers, sizes, times and untrusted text for display."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

_OBEYED: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""Terminal control characters and bidirectional overrides. Tabs are harmless, and the caller indents further lines."""


def visible(text: str) -> str:
    """Escape control characters as `\\u001b`, because names, payloads and errors are untrusted. Valid JSON stays valid."""
    return _OBEYED.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def numbers(shards: Sequence[int]) -> str:
    """Format up to twelve shard IDs, prefixed with "shard" or "shards"."""
    return f"{'shard' if len(shards) == 1 else 'shards'} {listed(shards)}"


def listed(shards: Sequence[int]) -> str:
    """Format up to twelve shard IDs."""
    return ", ".join(map(str, shards[:12])) + (f" and {len(shards) - 12} more" if len(shards) > 12 else "")


def some_of(names: Sequence[str], most: int = 10) -> str:
    """List the first names, and count the others."""
    shown = ", ".join(names[:most])
    return f"{shown} and {len(names) - most:,} more" if len(names) > most else shown


def natural_order(name: str) -> list[str | int]:
    """Return a sort key that compares numbers by value, so that n2 precedes n10."""
    return [int(part) if index % 2 else part for index, part in enumerate(re.split(r"([0-9]+)", name))]


def size(count: int) -> str:
    """Format a number of bytes."""
    for unit, shift in (("TiB", 40), ("GiB", 30)):
        if count >= 1 << shift:
            return f"{count / (1 << shift):.1f} {unit}"
    for unit, shift in (("MiB", 20), ("KiB", 10)):
        if count >= 1 << shift:
            return f"{count >> shift} {unit}"
    return counted(count, "byte")


def counted(count: int, one: str, many: str = "") -> str:
    """Format a number with its noun: 1 shard, 2 shards. `many` is the plural if it is irregular."""
    return f"{count:,} {one if count == 1 else many or f'{one}s'}"


def duration(milliseconds: float) -> str:
    """Format a duration."""
    seconds = milliseconds / 1000
    if seconds < 1:
        return f"{milliseconds:.0f} ms"
    if seconds < 120:
        return f"{seconds:.1f} s"
    if seconds < 7200:
        return f"{seconds / 60:.0f} min"
    return f"{seconds / 3600:.1f} h"


def moment(milliseconds: int, *, seconds: bool = False) -> str:
    """Format a Unix time in UTC, or return an empty string for 0."""
    form = "%Y-%m-%d %H:%M:%S" if seconds else "%Y-%m-%d %H:%M"
    return datetime.fromtimestamp(milliseconds / 1000, UTC).strftime(form) if milliseconds else ""


def day(at_ms: int) -> str | None:
    """Format a Unix time in milliseconds as a date, or return None for 0."""
    return str(datetime.fromtimestamp(at_ms / 1000, UTC).date()) if at_ms else None
