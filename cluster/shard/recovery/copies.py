"""Finds the recovery sources that displace another copy. The CLI reads them in full before it deletes any copy."""

from __future__ import annotations

from collections.abc import Sequence

from cluster.shard.recovery.plan import Origin, RecoveryPlan, ShardRecovery
from cluster.shard.recovery.surveys import ArchivedHistory, PlannedRanges, Survey


def displacing_survivors(
    plan: RecoveryPlan, surveys: Sequence[Survey], archived: Sequence[ArchivedHistory]
) -> list[ShardRecovery]:
    """Return the shards that continue from a survivor although another copy of some of their documents exists.

    That copy may be on a node or in the archive, and in the same shard or in a parent or child. Sole copies are not returned,
    because even a corrupt copy is better than none.
    """
    survivors = [each for each in plan.shards if each.origin is Origin.SURVIVOR]
    complete = [each for each in archived if each.complete]
    found = {each.shard for each in survivors if each.rebuilt} | {each.shard for each in complete}
    found |= {each.shard for survey in surveys for each in survey.other_copies}
    by_start = {each.start: each.shard for each in survivors if each.end}
    planned = PlannedRanges(plan.shards)
    known = {each.shard: each.start for survey in surveys for each in survey.starts}
    held = [each for survey in surveys for each in (*survey.replicas, *survey.other_copies) if each.shard in known]
    copies = {(each.shard, known[each.shard], each.end) for each in held}
    copies |= {(each.shard, each.start, each.end) for each in complete}
    for shard, start, end in copies:
        for each in planned.overlapping(start, end):
            # A range that is split off again comes from the survivor whose log begins at `log_start`.
            if each.origin in (Origin.SURVIVOR, Origin.PARENT) and (source := by_start[each.log_start]) != shard:
                found.add(source)
    return [each for each in survivors if each.shard in found]
