"""Checks the dates of log objects against the order of their entries. A date can come from the clock of a single node."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import date

from cluster.ids import NodeId, ShardId
from cluster.node.restore.catalog.source import LogLineages
from cluster.shard.archive.names import parse_log_name


def is_clearly_later(day: str, other: str) -> bool:
    """Whether `day` is more than a day after `other`. Even good clocks disagree around midnight."""
    try:
        return (date.fromisoformat(day) - date.fromisoformat(other)).days > 1
    except ValueError:  # not a valid date, so no node wrote this name
        return False


def misdated_nodes(timelines: LogLineages, unreadable: Iterable[str]) -> set[NodeId]:
    """Return the nodes whose clocks may have been days behind.

    Either such a node continued a shard's log under an earlier date, or its last object is unreadable and cannot be checked.
    """
    found: set[NodeId] = set()
    days: dict[ShardId, str] = {}
    last: dict[NodeId, tuple[int, int]] = {}
    for (shard, _), timeline in sorted(timelines.items()):
        names = [name for _, name in sorted([(each.last, each.name) for each in timeline.segments])]
        for log in filter(None, map(parse_log_name, names)):
            days[shard] = max(log.day, days.get(shard, ""))
            last[log.node] = max((log.boot, log.number), last.get(log.node, (0, 0)))
            if is_clearly_later(days[shard], log.day):
                found.add(log.node)
    logs = filter(None, map(parse_log_name, unreadable))
    return found | {log.node for log in logs if (log.boot, log.number) > last.get(log.node, (0, 0))}
