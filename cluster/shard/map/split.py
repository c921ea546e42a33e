"""Shard splits: choosing the split point, planning the split, and updating the shard map.

The system shard plans a split and assigns the new shard's ID. The shard executes the split with one entry in its own log, which
is authoritative. The map is updated when the shard's leader reports the split. A router that learns of the split earlier
derives the same map from its own copy.

Invariant: shard IDs are never reused, and a shard has at most one planned split, so one shard's splits reach the map in the
order in which they happened.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.errors import InvalidRequest, InvalidSplit, UnknownShard
from cluster.foundation.config import SHARDS_MAX
from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.shard.map.map import MapState, Placement, Shard, ShardMap, Split


@dataclass(frozen=True, slots=True)
class SplitPoint:
    """A candidate key hash at which to split a shard, and how evenly it divides the shard's weight (its size or load).

    at: the first hash of the upper half.
    below: the fraction of the weight in the lower half, from 0 to 1.
    """

    at: int
    below: float

    @property
    def smaller(self) -> float:
        """The smaller half's fraction of the weight, which is 0 if the split separates nothing."""
        return min(self.below, 1.0 - self.below)


def find_split_point(weights: Iterable[tuple[int, int]], start: int, end: int) -> SplitPoint:
    """Find the hash with start < at < end that divides the weight most evenly. `weights` are (hash, weight) in any order.

    Returns the midpoint if there is no weight, or if no hash divides it. In the latter case, `smaller` is 0.
    """
    assert end - start >= 2, "an interval of one hash has no middle"

    by_hash: dict[int, int] = {}
    for at, weight in weights:
        by_hash[at] = by_hash.get(at, 0) + weight
    total = sum(by_hash.values())
    middle = (start + end) // 2
    if not total:
        return SplitPoint(middle, 0.5)

    best = middle
    best_below = 0
    below = 0
    for at in sorted(by_hash):
        if start < at < end and below and abs(total - 2 * below) < abs(total - 2 * best_below):
            best = at
            best_below = below
        below += by_hash[at]

    if not best_below:
        best_below = sum(weight for at, weight in by_hash.items() if at < middle)
    return SplitPoint(best, best_below / total)


def plan_split(state: MapState, shard: ShardId, at: int, next_shard: int = 0) -> tuple[MapState, Split]:
    """Plan to split a shard at a key hash, and return the new map and the plan. An identical plan leaves the map unchanged.

    `next_shard` is the lowest ID that the new shard may get. Raises UnknownShard, or InvalidSplit if the shard cannot be split
    at `at`, a different split is planned for it, or there are too many shards.
    """
    known = ShardMap(state)
    before = known.get(shard)
    if before is None:
        raise UnknownShard(f"there is no shard {shard}")
    if shard == SYSTEM_SHARD:
        raise InvalidSplit("the system shard is one document, which can not be divided")

    planned = known.planned_split(shard)
    if planned is not None:
        if planned.at == at:
            return state, planned
        message = f"shard {shard} is being divided at {planned.at:08x} already"
        raise InvalidSplit(message, at=planned.at, child=planned.child)

    if not before.start < at < before.end:
        raise InvalidSplit(f"shard {shard} owns {before.start:08x} to {before.end - 1:08x}: it can not be divided at {at:08x}")
    if len(state.shards) + len(state.splits) > SHARDS_MAX:
        raise InvalidSplit(f"a cluster has at most {SHARDS_MAX} shards")

    highest = max([each.shard for each in state.shards] + [split.child for split in state.splits])
    split = Split(shard, at, ShardId(max(highest + 1, next_shard)))
    return replace(state, version=state.version + 1, splits=(*state.splits, split)), split


def apply_split(
    state: MapState, split: Split, configured: LogIndex, replicas: tuple[Placement, ...], *, keeps_plan: bool = False
) -> MapState:
    """Return the map after entry `configured` of a shard's log split the shard. It is unchanged if it has the new shard.

    `replicas` are the voters of both shards at that entry. Raises InvalidRequest if the split is inconsistent with the map.

    keeps_plan: whether a plan to split the lower half survives. A recovered map can have such a plan before it learns of this
    split. The shard may be executing the plan, so dropping it would free an ID that is in use.
    """
    known = ShardMap(state)
    if known.get(split.child) is not None:
        return state
    parent = known.get(split.shard)
    if parent is None or not parent.start < split.at < parent.end:
        raise InvalidRequest(f"no shard of this map can have been divided like {split}")
    lower = replace(parent, end=split.at, epoch=parent.epoch + 1)
    upper = Shard(split.child, split.at, parent.end, 1, replicas, configured)
    shards: list[Shard] = []
    for each in state.shards:
        if each.shard == split.shard:
            shards += [lower, upper]
        else:
            shards.append(each)
    next_replica = max(state.next_replica, *[placement.replica + 1 for placement in replicas])
    plans = tuple(each for each in state.splits if each.shard != split.shard or (keeps_plan and each.at < split.at))
    return MapState(state.version + 1, next_replica, tuple(shards), plans)
