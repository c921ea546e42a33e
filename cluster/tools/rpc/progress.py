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
    """Merge the `upgrades` of the nodes' GetStatus responses into one row for each space that has outdated documents.

    Only a leader that has been queried lately reports its shard. Unless all do, `progress` is None, and `outdated` is a lower
    bound. For the same reason, a space without a row may be unfinished: only the `complete` of a query can tell.
    """
    shards = 0
    parts: dict[str, dict[int, Row]] = {}
    for status in statuses:
        shards = max(shards, status.shards_total - 1)  # the system shard has no spaces
        for each in status.upgrades:
            parts.setdefault(each.space, {})[each.shard_id] = row_of(each.progress)

    rows = []
    for space, by_shard in sorted(parts.items()):
        outdated = sum(part["total"] - part["done"] for part in by_shard.values())
        progress = combine(by_shard.values()) if len(by_shard) >= shards else None
        if outdated:
            rows.append({"space": space, "outdated": outdated, "progress": progress})
    return rows


def describe_upgrade(row: Row) -> str:
    """Return a phrase for a row of `unfinished_upgrades`."""
    if row["progress"] is None:
        return f"at least {counted(row['outdated'], 'document')} left; some shards report only after the next query"
    return describe(row["progress"], "document")
