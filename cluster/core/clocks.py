"""Compares the wall clocks of nodes, and keeps a wrong clock from setting the time of a shard.

A shard's time is its leader's wall clock. Answers to heartbeats contain the wall clocks of peers. A leader keeps its timestamps
within CLOCK_OFF_MS_MAX of the median of its voters' clocks. If its clock is further off than RESIGN_OFF_MS, it hands over to a
voter whose clock is close to the median. While all known clocks agree, none of this is computed.

A time that was too late cannot be taken back, and one that was too early is made up at once. So timestamps go by the earlier of
two middle clocks, and by what was last known of a voter that is away.

If the clocks of most voters were ahead and are set right, the time of the shard goes on from where it is: see
`cluster.shard.slewed_clock`.

Invariant: safety never depends on clocks. A shard's time never goes back, also under a new leader.
"""

from __future__ import annotations

import math
from collections import ChainMap
from collections.abc import Callable
from statistics import median, median_low

from cluster.ids import NodeId, ReplicaId, ShardId
from cluster.placement.clocks import CLOCK_OFF_MS_MAX, voters_median_ms, worse_clocks
from cluster.raft.events import Transfer
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.replica import ShardReplica

RESIGN_OFF_MS = 2_000.0
"""A leader whose clock differs from the median by more than this hands over, if a voter's clock is close to it."""

RESIGN_PAUSE_MS = 10_000.0
"""Time between two attempts to hand over the same shard."""

JUMP_MS = 5.0
"""Smaller steps of this node's wall clock against its monotonic clock are ignored: the two never agree to the millisecond."""

ROUND_TRIP_MS_MAX = 1_000.0
"""If an answer took longer, the clock in it is too inexact to call any clock wrong."""


class Clocks:
    """off: whether any known clock differs from this node's by more than CLOCK_OFF_MS_MAX."""

    def __init__(self) -> None:
        self.off = False
        self._was_off = False
        self._offset_ms = 0.0
        """This node's wall clock minus its monotonic clock, without steps below JUMP_MS."""
        self._exact_ms = 0.0
        """The same, exactly."""
        self._offsets_ms: dict[NodeId, float] = {}
        """Each peer's wall clock minus this node's monotonic clock."""
        self._rough_ms: dict[NodeId, float] = {}
        """The same of other peers: their connection broke, or all their answers were slow. Only timestamps use these."""
        self._doubted = False
        """Like `off`, with those clocks too."""
        self._resigned_ms: dict[ShardId, float] = {}
        """When this node last tried to hand over each shard."""

    def note(self, now_ms: float, wall_ms: int) -> bool:
        """Read this node's clocks, once a turn. Returns whether its wall clock was set."""
        offset_ms = self._exact_ms = wall_ms - now_ms
        if abs(offset_ms - self._offset_ms) <= JUMP_MS:
            return False
        self._offset_ms = offset_ms
        self._compare()
        return True

    def wall_ms(self, now_ms: float) -> int:
        """This node's wall clock at a time of its monotonic clock."""
        return max(0, round(now_ms + self._offset_ms))

    def read_ms(self, now_ms: float) -> int:
        """What this node's wall clock shows in the turn of `now_ms`, to the millisecond."""
        return round(now_ms + self._exact_ms)

    def at_ms(self, wall_ms: float) -> float:
        """The time of this node's monotonic clock when its wall clock shows `wall_ms`, if neither is set meanwhile."""
        return wall_ms - self._exact_ms

    def heard(self, node: NodeId, wall_ms: int, sent_ms: float, now_ms: float) -> None:
        """A peer's wall clock was `wall_ms` at some time between `sent_ms` and now."""
        if wall_ms <= 0:
            return
        if now_ms - sent_ms <= ROUND_TRIP_MS_MAX:
            self._offsets_ms[node] = wall_ms - (sent_ms + now_ms) / 2
            self._rough_ms.pop(node, None)
        elif node not in self._offsets_ms:  # of all that it can be, the closest to this node's
            self._rough_ms[node] = min(max(self._offset_ms, wall_ms - now_ms), wall_ms - sent_ms)
        self._compare()

    def forget(self, node: NodeId) -> None:
        """The connection to a peer broke. It may come back with another clock."""
        if node in self._offsets_ms:
            self._rough_ms[node] = self._offsets_ms.pop(node)
            self._compare()

    @property
    def agreed_ms(self) -> float:
        """The median of all known wall clocks, minus this node's monotonic clock."""
        return median([self._offset_ms, *self._offsets_ms.values()]) if self.off else self._offset_ms

    @property
    def earliest_ms(self) -> float:
        """The earliest of all known wall clocks, minus this node's monotonic clock. What is old by it is old."""
        return min([self._offset_ms, *self._offsets_ms.values()])

    @property
    def known(self) -> bool:
        """Whether there is a peer whose clock is known."""
        return bool(self._offsets_ms)

    def peers_ahead_ms(self) -> dict[NodeId, float]:
        """How far the known clocks of peers are ahead of this node's."""
        return {node: offset_ms - self._offset_ms for node, offset_ms in self._offsets_ms.items()}

    def own_ahead_ms(self, nodes: int) -> float | None:
        """How far this node's clock is ahead of those on which most of so many nodes agree; None if no such clocks are known.
        Of two clocks that differ, either may be the wrong one.
        """
        known_ms = [self._offset_ms, *self._offsets_ms.values()]
        median_ms = median(known_ms)
        agreeing = sum(abs(each_ms - median_ms) <= CLOCK_OFF_MS_MAX for each_ms in known_ms)
        return self._offset_ms - median_ms if 2 * agreeing > nodes else None

    def _compare(self) -> None:
        self.off = self._differ(self._offsets_ms)
        self._doubted = self.off or self._differ(self._rough_ms)

    def _differ(self, offsets_ms: dict[NodeId, float]) -> bool:
        return any(abs(offset_ms - self._offset_ms) > CLOCK_OFF_MS_MAX for offset_ms in offsets_ms.values())

    def concern(self) -> bool:
        """Whether clocks are off, or were in the last round of heartbeats. Then timers and leaders must be checked again."""
        concerned = self.off or self._was_off
        self._was_off = self.off
        return concerned

    def median_ms(self, replica: ShardReplica) -> float | None:
        """How far the median of the voters' clocks is ahead of this node's; None if the clocks of most voters are unknown."""
        return voters_median_ms(self._voters(replica).values(), len(replica.raft.configuration.voters))

    def worse(self, replica: ShardReplica) -> frozenset[ReplicaId]:
        """The voters that should not take over a shard that is led here, because their clocks are wrong."""
        if not self.off:
            return frozenset()
        return worse_clocks(self._voters(replica), len(replica.raft.configuration.voters), replica.replica)

    def _voters(self, replica: ShardReplica, *, roughly: bool = False) -> dict[ReplicaId, float]:
        """How far the known clocks of a shard's voters are ahead of this node's. Its own replica counts too, if it votes."""
        configuration = replica.raft.configuration
        offsets_ms = ChainMap(self._offsets_ms, self._rough_ms) if roughly else self._offsets_ms
        voters, ahead = configuration.voters, {}
        for peer, node in configuration.places:
            if peer in voters and node in offsets_ms:
                ahead[peer] = offsets_ms[node] - self._offset_ms
        if replica.replica in voters:
            ahead[replica.replica] = 0.0
        return ahead

    def stamp(self, replica: ShardReplica, wall_ms: int) -> int:
        """The timestamp for a leader's next entry: its wall clock, but close to the median of its voters' clocks."""
        if not self._doubted:
            return wall_ms
        known_ms = self._voters(replica, roughly=True).values()
        if 2 * len(known_ms) <= len(replica.raft.configuration.voters):
            return wall_ms
        ahead_ms = median_low(known_ms)
        return round(min(max(wall_ms, wall_ms + ahead_ms - CLOCK_OFF_MS_MAX), wall_ms + ahead_ms + CLOCK_OFF_MS_MAX))

    def time_of(self, replica: ShardReplica, now_ms: float) -> int:
        """The time of a shard that is led here. Use it for whatever lasts: this node's own clock may be wrong."""
        return replica.time_at(now_ms, self.stamp(replica, self.wall_ms(now_ms)))

    def expect(self, replica: ShardReplica, time_ms: float) -> float:
        """When a shard's time is `time_ms`, by this node's wall clock, if neither clock is set meanwhile."""
        ahead_ms = 0.0
        if self._doubted:
            wall_ms = 1 << 50
            ahead_ms = float(self.stamp(replica, wall_ms) - wall_ms)
        slewed_ms = replica.request_tracker.clock.reaches_ms(time_ms) + self._exact_ms
        return min(time_ms - ahead_ms, math.floor(slewed_ms) + 1)

    def resign(self, replica: ShardReplica, answers: Callable[[NodeId], bool], now_ms: float, turn: ReadyBuilder) -> None:
        """Hand over a shard if this node's clock is too far from the median. The new leader's clock is close to it, so that
        leadership does not move again for this reason. answers: whether a peer does; the clock of a silent one is still known.
        """
        if not self.off or not replica.serves:
            return
        if now_ms - self._resigned_ms.get(replica.id, -RESIGN_PAUSE_MS) < RESIGN_PAUSE_MS:
            return
        ahead_ms = self.median_ms(replica)
        if ahead_ms is None or abs(ahead_ms) <= RESIGN_OFF_MS:
            return
        progress = replica.raft.progress
        there = {peer for peer, node in replica.raft.configuration.places if peer in progress and answers(node)}
        distances = {peer: abs(ahead - ahead_ms) for peer, ahead in self._voters(replica).items() if peer in there}
        fit = [peer for peer, off_ms in distances.items() if peer != replica.replica and off_ms <= CLOCK_OFF_MS_MAX]
        if fit:
            self._resigned_ms[replica.id] = now_ms
            replica.handle(Transfer(max(fit, key=lambda peer: (progress[peer], -peer))), now_ms, turn)
