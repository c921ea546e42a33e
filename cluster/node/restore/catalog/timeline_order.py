"""Checks the order of timeline numbers against the times of commands.

A recovery exceeds the numbers that its survivors have stored (`Ceilings.timeline`). The live timeline can still get a lower
number than an abandoned one if a release before 0.4 numbers it, or if the earlier recovery had a fast clock and every node that
stored its number is lost:

    timeline 0            1 ─── 11 ─── 24
    timeline 1780003600                 └ 25 ─ 30               abandoned
    timeline 1780000600          └ 12 ──────────────── 900

The nodes' clocks can be wrong too, so plans still choose sources by number. They only report the commands that contradict it.
"""

from __future__ import annotations

import math

from cluster.ids import ShardId
from cluster.node.restore.catalog.source import LogLineage, LogLineages
from cluster.raft.lineage import Lineage


def abandoned_until_ms(timelines: LogLineages, shard: ShardId, lineage: Lineage, other: int) -> float:
    """Return the latest time at which timeline `other` can have run a command, if this history of a shard replaced it.

    Returns infinity unless the numbers are the only evidence that `other` is the earlier one.
    """
    if not lineage.timelines or other > lineage.timeline or other in (0, *lineage.numbers):
        return math.inf
    timeline = timelines.get((shard, lineage.timeline)) or LogLineage(lineage)
    times = [each.time_ms for each in timeline.segments if each.first >= lineage.fork]
    times += [each.end.began_ms for each in timeline.bases]
    return max(times, default=0) or (lineage.timeline + 1) * 1000
