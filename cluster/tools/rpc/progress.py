"""Sums and describes the progress of background work, which nodes report as `Progress` messages."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from cluster.foundation.humanize import counted, duration
from cluster.tools.rpc.rows import Row, row_of


def combine(parts: Iterable[Row | None]) -> Row | None:
    """Return the progress of work whose parts run concurrently, or None if that of a part is unknown."""
    known = []
    for part in parts:
        if part is None:
            return None
        known.append(part)
    remaining = [part["remaining_ms"] for part in known]
    return {
        "done": sum(part["done"] for part in known),
        "total": sum(part["total"] for part in known),
        "remaining_ms": None if None in remaining else max(remaining, default=0),
    }


def describe(progress: Row, one: str, many: str = "") -> str:
    """Return a phrase such as "5 of 20 documents, about 3 min left". `one` and `many` are as for `counted`."""
    text = f"{progress['done']:,} of {counted(progress['total'], one, many)}"
    if progress["remaining_ms"]:
        text += f", about {duration(progress['remaining_ms'])} left"
    return text


def unfinished_upgrades(statuses: Iterable[Any]) -> list[Row]:
    """Merge the `upgrades` of the nodes' GetStatus responses into one row for each space that has outdated documents."""
    parts: dict[str, list[Row]] = {}
    for status in statuses:
        for each in status.upgrades:
            parts.setdefault(each.space, []).append(row_of(each.progress))
    merged = {space: combine(parts[space]) for space in sorted(parts)}
    return [{"space": space, "progress": each} for space, each in merged.items() if each and each["done"] < each["total"]]
