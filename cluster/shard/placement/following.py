"""Moves the leadership of each shard to the voter where its callers wait least (`cluster.shard.placement.latency`).

A shard waits until another voter has been better for a while. The wait doubles whenever the shard has to move again soon, so a
leader does not chase clients that take turns, or keep returning to a node that gives it up.

Invariants: leadership never moves between nodes that are near each other, where costs differ only by measurement error. It
never moves to a node that a transfer for load would have to relieve of it.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.placement import leaders
from cluster.shard.placement.draft import Draft
from cluster.shard.placement.plan import Cause

PATIENCE_MS: Final = 10_000.0
"""How long another voter must have been the better leader."""
PATIENCE_MS_MAX: Final = 640_000.0
SOON: Final = 4
"""A transfer doubles a shard's patience if it follows the previous one within this multiple of that patience."""
AT_ONCE_SHARE: Final = 1 / 8
"""The fraction of all shards that may be transferred concurrently, if that is more than `handovers_max`."""


@dataclass(slots=True)
class _Misplaced:
    """A shard whose leader is worse for its callers than another voter.

    due_ms: when its patience ends.
    ordered: whether its transfer has been ordered.
    """

    leader: NodeId
    due_ms: float
    ordered: bool = False


@dataclass(frozen=True, slots=True)
class _Moved:
    """The time of a shard's latest transfer toward its callers, and the patience for the next one."""

    at_ms: float = -math.inf
    patience_ms: float = PATIENCE_MS

    def is_recent(self, now_ms: float) -> bool:
        return now_ms < self.at_ms + SOON * self.patience_ms


class Following:
    """The placement controller's policy for leaders that follow their callers, with the timers that it keeps between plans."""

    def __init__(self) -> None:
        self._misplaced: dict[ShardId, _Misplaced] = {}
        self._moved: dict[ShardId, _Moved] = {}
        self._held_until_ms: dict[ShardId, float] = {}

    def hold(self, shard: ShardId, until_ms: float) -> None:
        """Keep a shard where a transfer for load has put it. Until it is measured again, it looks idle enough to return."""
        self._held_until_ms[shard] = until_ms

    def order_transfers(self, draft: Draft, shards: list[ShardId]) -> Iterator[None]:
        """Order transfers for those of `shards` that have been misplaced for long enough. Yields after each shard."""
        before = self._misplaced
        self._misplaced = {}
        if not draft.latencies.spans_regions:
            return
        loads = leaders.leader_loads(draft)
        room = max(draft.rules.handovers_max, int(AT_ONCE_SHARE * len(draft.view.shards)))
        splitting = {split.shard for split in draft.view.splits} | {split.shard for split in draft.splits}

        for shard in shards:
            yield
            if shard in splitting or not self._may_move(draft, shard):
                continue
            to = _better_leader(draft, shard, loads)
            if to is None:
                continue

            misplaced = self._track(draft, shard, before.get(shard))
            self._misplaced[shard] = misplaced
            if draft.now_ms < misplaced.due_ms:
                draft.look_again(misplaced.due_ms)
            elif room:
                room -= 1
                self._transfer(draft, shard, to, misplaced)
                loads[misplaced.leader] -= leaders.load_of(draft, shard)
                loads[to] += leaders.load_of(draft, shard)

    def _may_move(self, draft: Draft, shard: ShardId) -> bool:
        held_until_ms = self._held_until_ms.get(shard, -math.inf)
        if draft.now_ms < held_until_ms:
            draft.look_again(held_until_ms)
            return False
        explained = draft.explained.get(shard)
        awaits_move = explained is not None and explained.queued  # it may just have left the replica that is to be removed
        return shard != SYSTEM_SHARD and shard not in draft.orders and draft.known[shard].stable and not awaits_move

    def _track(self, draft: Draft, shard: ShardId, before: _Misplaced | None) -> _Misplaced:
        """Return the record of a misplaced shard. Its timer restarts with each new leader."""
        leader = draft.known[shard].place.leader
        assert leader is not None, "only leaders report"
        if before is not None and before.leader == leader:
            return before
        return _Misplaced(leader, draft.now_ms + self._recent(shard, draft.now_ms).patience_ms)

    def _transfer(self, draft: Draft, shard: ShardId, to: NodeId, misplaced: _Misplaced) -> None:
        assert draft.latencies.is_far(misplaced.leader, to), "the costs of nearby nodes differ only by measurement error"
        draft.transfer(shard, to, Cause.CALLERS, draft.latencies.describe(draft.known[shard]))
        if not misplaced.ordered:
            misplaced.ordered = True
            last = self._recent(shard, draft.now_ms)
            patience_ms = PATIENCE_MS
            if last.is_recent(draft.now_ms):
                patience_ms = min(2 * last.patience_ms, PATIENCE_MS_MAX)
            self._moved[shard] = _Moved(draft.now_ms, patience_ms)

    def _recent(self, shard: ShardId, now_ms: float) -> _Moved:
        last = self._moved.get(shard)
        if last is None or not last.is_recent(now_ms):
            return _Moved()
        return last


def _better_leader(draft: Draft, shard: ShardId, loads: Counter[NodeId | None]) -> NodeId | None:
    """Return the voter that should take over a shard for the sake of its callers, or None."""
    report = draft.known[shard]
    leader = report.place.leader
    assert leader is not None, "only leaders report"
    costs = draft.latencies.costs(report)
    if costs is None or costs.mean_ms[leader] == min(costs.mean_ms.values()):
        return None
    better = [
        to
        for to in leaders.able_to_lead(draft, report)
        if (shard, to) not in draft.avoid
        and draft.latencies.is_far(leader, to)
        and costs.is_worse(leader, to)
        and not leaders.would_overload(draft, shard, to, loads)
    ]
    return next(iter(costs.cheapest(better)), None)
