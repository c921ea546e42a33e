"""Decides whether an object that cannot be read may have entries that a recovery would otherwise keep.

Only its name is known. That of a base has the shard and the entry; that of a log object has only the writer and the day.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from datetime import date

from cluster.archive.names import BaseName, LogName, parse_base_name, parse_log_name
from cluster.ids import ShardId
from cluster.placement.recovery_plan import ShardRecovery
from cluster.restore.catalog import Catalog


def hiding_objects(catalog: Catalog, order: ShardRecovery, known: Container[ShardId]) -> Iterator[str]:
    """The unreadable objects that may have later entries of a shard than the plan keeps.

    known: the shards that the survivors know. Any other may have been split off this one.
    """
    if not catalog.problems:
        return
    lines = [line for number, line in catalog.lines.of(order.shard).items() if number >= order.kept[0]]
    readable = [log for line in lines for each in line.stretches if (log := parse_log_name(each.name))]
    for name in sorted(catalog.problems):
        base, log = parse_base_name(name), parse_log_name(name)
        if (base and _is_later(base, order, known)) or (log and not any(_supersedes(each, log) for each in readable)):
            yield name


def _is_later(base: BaseName, order: ShardRecovery, known: Container[ShardId]) -> bool:
    if base.shard == order.shard:
        return (base.line, base.point) > order.kept
    return base.shard not in known and base.line >= order.kept[0]


def _supersedes(readable: LogName, unreadable: LogName) -> bool:
    """Whether an object was written after another, so that it shows how far its shards had got. Clocks differ at midnight."""
    if readable.node == unreadable.node:
        return (readable.boot, readable.number) >= (unreadable.boot, unreadable.number)
    try:
        return (date.fromisoformat(readable.day) - date.fromisoformat(unreadable.day)).days > 1
    except ValueError:  # no node has given that name
        return False
