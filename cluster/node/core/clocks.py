"""Clock skew detection, which prevents a node with a wrong wall clock from setting a shard's time.

A shard's time is its leader's wall clock. Heartbeat replies carry the wall clocks of peers, and a leader keeps its timestamps
within CLOCK_OFF_MS_MAX of the median of its voters' clocks. If its own clock is off by more than RESIGN_OFF_MS, it transfers
leadership to a voter whose clock is near the median. None of this is computed while all known clocks agree.

A timestamp that is too far ahead cannot be undone, whereas one that lags is corrected by the next entry. Timestamps therefore
use the lower median, and include the last known clock of a disconnected voter.

`cluster.shard.slewed_clock` handles the case in which a majority of the clocks was ahead and is then corrected.

Invariant: safety never depends on clocks. A shard's time never decreases, even across leader changes.
"""

from __future__ import annotations

import math
from collections import ChainMap
from collections.abc import Callable
from statistics import median, median_low

from cluster.ids import NodeId, ReplicaId, ShardId
from cluster.raft.events import Transfer
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.placement.clocks import CLOCK_OFF_MS_MAX, voters_median_ms, worse_clocks
from cluster.shard.replica import ShardReplica

RESIGN_OFF_MS = 2_000.0
"""A leader whose clock is further than this from the median transfers leadership, if a voter's clock is near the median."""

RESIGN_PAUSE_MS = 10_000.0
"""The minimum interval between two attempts to transfer leadership of the same shard."""

JUMP_MS = 5.0
"""The largest jump of the local wall clock that is ignored, because it never tracks the monotonic clock exactly."""

ROUND_TRIP_MS_MAX = 1_000.0
"""A clock reading with a longer round trip is too imprecise to establish that any clock is wrong."""


class Clocks:
    """Tracks the offsets between this node's wall clock and those of its peers.

    off: whether any known clock differs from the local one by more than CLOCK_OFF_MS_MAX.
    """

    def __init__(self) -> None:
        self.off = False
        self._was_off = False
        self._offset_ms = 0.0
        """The local wall clock minus the monotonic clock, ignoring jumps of up to JUMP_MS."""
        self._exact_ms = 0.0
        """The same offset without that smoothing."""
        self._offsets_ms: dict[NodeId, float] = {}
        """Each peer's wall clock minus this node's monotonic clock."""
        self._rough_ms: dict[NodeId, float] = {}
        """Imprecise offsets, for peers that disconnected or whose replies were all slow. Only timestamps use them."""
        self._doubted = False
        """Like `off`, but including the imprecise offsets."""
        self._resigned_ms: dict[ShardId, float] = {}
        """When this node last tried to transfer leadership of each shard."""

    def note(self, now_ms: float, wall_ms: int) -> bool:
        """Record the local clocks, once per turn. Returns whether the wall clock has jumped."""
        offset_ms = self._exact_ms = wall_ms - now_ms
        if abs(offset_ms - self._offset_ms) <= JUMP_MS:
            return False
        self._offset_ms = offset_ms
        self._compare()
        return True

    def wall_ms(self, now_ms: float) -> int:
        """Convert a monotonic time to local wall-clock time."""
        return max(0, round(now_ms + self._offset_ms))

    def read_ms(self, now_ms: float) -> int:
        """Return the exact reading of the local wall clock in the turn at `now_ms`."""
        return round(now_ms + self._exact_ms)

    def at_ms(self, wall_ms: float) -> float:
        """Convert a local wall-clock time to monotonic time, assuming that neither clock jumps in between."""
        return wall_ms - self._exact_ms

    def record_reading(self, node: NodeId, wall_ms: int, sent_ms: float, now_ms: float) -> None:
        """Record that a peer's wall clock read `wall_ms` at some point between `sent_ms` and now."""
        if wall_ms <= 0:
            return
        if now_ms - sent_ms <= ROUND_TRIP_MS_MAX:
            self._offsets_ms[node] = wall_ms - (sent_ms + now_ms) / 2
            self._rough_ms.pop(node, None)
            if not self._doubted and abs(self._offsets_ms[node] - self._offset_ms) <= CLOCK_OFF_MS_MAX:
                return  # all clocks still agree, so a reply need not visit every peer
        elif node not in self._offsets_ms:  # choose the possible offset that is closest to the local one
            self._rough_ms[node] = min(max(self._offset_ms, wall_ms - now_ms), wall_ms - sent_ms)
        self._compare()

    def forget(self, node: NodeId) -> None:
        """Mark a disconnected peer's offset as imprecise, because it may reconnect with a different clock."""
        if node in self._offsets_ms:
            self._rough_ms[node] = self._offsets_ms.pop(node)
            self._compare()

    @property
    def agreed_ms(self) -> float:
        """The median of all known wall clocks, minus this node's monotonic clock."""
        return median([self._offset_ms, *self._offsets_ms.values()]) if self.off else self._offset_ms

    @property
    def earliest_ms(self) -> float:
        """The earliest known wall clock minus the monotonic clock. Data that has expired by this clock has expired by all."""
        return min([self._offset_ms, *self._offsets_ms.values()])

    @property
    def known(self) -> bool:
        """Whether the clock of at least one peer is known."""
        return bool(self._offsets_ms)

    def peers_ahead_ms(self) -> dict[NodeId, float]:
        """Return how far each known peer clock is ahead of the local one."""
        return {node: offset_ms - self._offset_ms for node, offset_ms in self._offsets_ms.items()}

    def own_ahead_ms(self, nodes: int) -> float | None:
        """Return how far the local clock is ahead of the clocks on which a majority of `nodes` nodes agrees.

        Returns None without such a majority: of two clocks that differ, either may be wrong.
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
        """Return whether timers and leaders must be rechecked, because clocks are skewed or were in the previous heartbeat
        round.
        """
        concerned = self.off or self._was_off
        self._was_off = self.off
        return concerned

    def median_ms(self, replica: ShardReplica) -> float | None:
        """Return how far the median voter clock is ahead of the local one, or None unless a majority of the clocks is known."""
        return voters_median_ms(self._voters(replica).values(), len(replica.raft.configuration.voters))

    def worse(self, replica: ShardReplica) -> frozenset[ReplicaId]:
        """Return the voters that should not take over leadership from this node because their clocks are wrong."""
        if not self.off:
            return frozenset()
        return worse_clocks(self._voters(replica), len(replica.raft.configuration.voters), replica.replica)

    def _voters(self, replica: ShardReplica, *, roughly: bool = False) -> dict[ReplicaId, float]:
        """Return how far each known voter clock is ahead of the local one, including the local replica if it is a voter."""
        configuration = replica.raft.configuration
        offsets_ms = ChainMap(self._offsets_ms, self._rough_ms) if roughly else self._offsets_ms
        voters = configuration.voters
        ahead = {}
        for peer, node in configuration.places:
            if peer in voters and node in offsets_ms:
                ahead[peer] = offsets_ms[node] - self._offset_ms
        if replica.replica in voters:
            ahead[replica.replica] = 0.0
        return ahead

    def stamp(self, replica: ShardReplica, wall_ms: int) -> int:
        """Return the timestamp for a leader's next entry: its wall clock, clamped to a range around the median voter clock."""
        if not self._doubted:
            return wall_ms
        known_ms = self._voters(replica, roughly=True).values()
        if 2 * len(known_ms) <= len(replica.raft.configuration.voters):
            return wall_ms
        ahead_ms = median_low(known_ms)
        return round(min(max(wall_ms, wall_ms + ahead_ms - CLOCK_OFF_MS_MAX), wall_ms + ahead_ms + CLOCK_OFF_MS_MAX))

    def time_of(self, replica: ShardReplica, now_ms: float) -> int:
        """Return the time of a shard that this node leads.

        Use it for anything durable, because the local clock may be wrong.
        """
        return replica.time_at(now_ms, self.stamp(replica, self.wall_ms(now_ms)))

    def expect(self, replica: ShardReplica, time_ms: float) -> float:
        """Return the local wall-clock time at which a shard's time reaches `time_ms`, assuming that no clock jumps."""
        ahead_ms = 0.0
        if self._doubted:
            wall_ms = 1 << 50
            ahead_ms = float(self.stamp(replica, wall_ms) - wall_ms)
        slewed_ms = replica.proposer.clock.reaches_ms(time_ms) + self._exact_ms
        return min(time_ms - ahead_ms, math.floor(slewed_ms) + 1)

    def resign(self, replica: ShardReplica, answers: Callable[[NodeId], bool], now_ms: float, turn: ReadyBuilder) -> None:
        """Transfer leadership of a shard if the local clock is too far from the median.

        The chosen voter's clock is near the median, so leadership does not move again for the same reason.

        answers: returns whether a peer is responsive. A known clock does not imply that.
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
