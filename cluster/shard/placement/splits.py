"""Decides which shards to split because they are too large, too busy for one leader, or fewer than the nodes.

Only shards that need no repair and are not moving are split, a few at a time.

A shard is split for load only if another node can take over leading one half. Two busy shards on one node cost more than one,
because each has its own entries and smaller batches.

Invariant: a shard that is splitting or about to split is not rebalanced, because the move would copy twice as much as
necessary.
"""

from __future__ import annotations

from collections.abc import Mapping

from cluster.foundation.config import SHARDS_MAX
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.shard.messages.placement import Weight
from cluster.shard.placement.draft import Draft
from cluster.shard.placement.leaders import can_hand_over_half, leader_loads
from cluster.shard.placement.plan import PlannedSplit, State
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.placement.view import Liveness

WIDE_SHARE = 3 / 4
"""A range that is split for growth exceeds this fraction of the widest one, so that the ranges stay similar in size."""


def relieved_by_split(draft: Draft, shards: list[ShardId]) -> list[ShardId]:
    """Return the busy shards whose load can be halved, and of which another node could lead one half."""
    loads = leader_loads(draft)
    return [
        shard
        for shard in shards
        if (weight := draft.known[shard].weight) is not None
        and weight.load_at
        and is_busy(weight, draft.rules)
        and can_hand_over_half(draft, shard, loads)
    ]


def order_splits(draft: Draft, stable: list[ShardId], load_due_ms: Mapping[ShardId, float]) -> None:
    """Order splits up to the concurrency limit, and record why the other shards that need one must wait.

    stable: the shards that need no repair and have no order.
    load_due_ms: the shards to split for load, each with the earliest time for its split.
    """
    planned = {split.shard: split for split in draft.view.splits}
    for shard in stable:
        if shard in planned:
            split = planned[shard]
            draft.explain(shard, State.SPLITTING, f"shard {split.child} takes over the hashes from {split.at:08x} onward")
    # A leaderless shard's split cannot progress, so it does not count against the limit.
    room = draft.rules.splits_max - sum(shard in draft.known for shard in planned)
    due = {shard for shard, due_ms in load_due_ms.items() if due_ms <= draft.now_ms}
    for shard in load_due_ms.keys() - due:
        draft.look_again(load_due_ms[shard])  # a steady load triggers no report, so set a timer
    unplanned = [shard for shard in stable if shard not in planned]
    wanted = [(shard, found) for shard in unplanned if (found := _needed_split(draft, shard, for_load=shard in due))]
    for shard, (_, at, why) in sorted(wanted, key=lambda each: (-each[1][0], each[0])):
        away = [node for node in draft.known[shard].voters if draft.view.nodes[node].liveness is not Liveness.ALIVE]
        if len(draft.view.shards) + len(planned) + len(draft.splits) > SHARDS_MAX:
            draft.explain(shard, State.BUSY, f"{why}; a cluster has at most {SHARDS_MAX:,} shards")
        elif away:
            draft.explain(shard, State.WAITING, f"{why}; the split is waiting for {', '.join(away)} to respond")
        elif room <= 0:
            draft.explain(shard, State.WAITING, f"{why}; waiting for another split to finish")
        else:
            room -= 1
            draft.splits.append(PlannedSplit(shard, at, why))
            draft.explain(shard, State.SPLITTING, why)


def order_growth(draft: Draft) -> bool:
    """Halve one of the widest hash ranges if some node has no shard to lead. Returns whether a split was ordered.

    All shards must have reported.
    """
    view = draft.view
    if not draft.rules.shard_per_node or len(view.ranges) >= len(draft.targets) or view.splits or draft.splits:
        return False

    ranges = [each for each in view.ranges if each.shard not in view.settings.frozen_shards]
    widest = max((each.end - each.start for each in ranges), default=0)
    for each in ranges:
        report = draft.known[each.shard]
        is_wide = each.end - each.start > max(1, WIDE_SHARE * widest)
        is_idle = report.stable and each.shard not in draft.explained
        if is_wide and is_idle and all(map(draft.takes_replicas, report.voters)):
            why = f"the cluster has fewer shards than its {len(draft.targets)} nodes"
            draft.splits.append(PlannedSplit(each.shard, (each.start + each.end) // 2, why))
            draft.explain(each.shard, State.SPLITTING, why)
            return True
    return False


def _needed_split(draft: Draft, shard: ShardId, *, for_load: bool) -> tuple[float, int, str] | None:
    """Return the urgency, split point and reason if a shard should be split, or None."""
    weight = draft.known[shard].weight
    if weight is None or shard == SYSTEM_SHARD:
        return None
    rules = draft.rules
    if weight.at and weight.bytes > rules.split_bytes:
        return weight.bytes / rules.split_bytes, weight.at, f"it holds more than {rules.split_bytes >> 20:,} MiB"
    if weight.at and weight.documents > rules.split_documents:
        return weight.documents / rules.split_documents, weight.at, f"it holds more than {rules.split_documents:,} documents"
    if for_load:
        return weight.load_permille / 1000 / rules.split_load, weight.load_at, _busy(weight)
    return None


def is_busy(weight: Weight, rules: PlacementRules) -> bool:
    """Return whether a shard's load has reached the split threshold."""
    return rules.split_load > 0 and weight.load_permille >= 1000 * rules.split_load


def _busy(weight: Weight) -> str:
    return f"its commands use {weight.load_permille / 10:.0f} % of a core"


def explain_busy(draft: Draft, shards: list[ShardId], load_due_ms: Mapping[ShardId, float]) -> None:
    """Record why each overloaded shard is not being split."""
    for shard in shards:
        weight = draft.known[shard].weight
        if weight is None or shard in draft.explained or not is_busy(weight, draft.rules):
            continue
        if not weight.load_at:
            why = f"most of them are for {weight.hottest}, and a single document cannot be split"
        elif shard in load_due_ms:
            why = "a split is waiting for the load of the other nodes to be measured"
        else:
            why = "no other node has both a replica and the capacity to lead one half"
        draft.explain(shard, State.BUSY, f"{_busy(weight)}; {why}")
