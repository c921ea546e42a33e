"""Derives the distance to each peer and router from its measured round trip, for decisions that must not follow noise.

A busy node delays heartbeats for as long as it is busy, which can be far longer than the measurement's own filter remembers.
Such delays vary, whereas a network's delay is steady. A distance therefore grows only to a value at which most of the recent
samples agree, and shrinks with any lower sample.

Invariant: a peer whose round trip is unknown, or has never been steadily long, is not far.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from typing import Final

from cluster.ids import NodeId
from cluster.node.core.peers.liveness import NodeLiveness
from cluster.shard.messages.placement import RoundTrips
from cluster.shard.placement.latency import FAR_MS

SAMPLES: Final = 8
"""The number of recent samples that are compared. There is at most one per second."""
AGREEING: Final = 6
TOLERANCE: Final = 0.1
"""Samples agree if they exceed the lowest by at most this fraction. Smaller changes of a distance are ignored."""


class _Distance:
    """The distance to one peer.

    ms: the round trip, which is 0 if the peer is near, and None while that is undecided.
    alive_ms: when the peer was last heard at the time of the latest sample.
    """

    __slots__ = ("_samples_ms", "alive_ms", "ms")

    def __init__(self) -> None:
        self.ms: int | None = None
        self.alive_ms = 0.0
        self._samples_ms: deque[float] = deque(maxlen=SAMPLES)

    def record(self, sample_ms: float) -> None:
        if sample_ms < FAR_MS:
            self._samples_ms.clear()
            self.ms = 0
            return

        self._samples_ms.append(sample_ms)
        lowest_ms = min(self._samples_ms)
        is_steady = sum(each_ms <= (1 + TOLERANCE) * lowest_ms for each_ms in self._samples_ms) >= AGREEING
        known_ms = self.ms or 0
        if lowest_ms < (1 - TOLERANCE) * known_ms or (is_steady and lowest_ms > (1 + TOLERANCE) * known_ms):
            self.ms = round(lowest_ms)


class Distances:
    """This node's distances to its peers and routers.

    far: the peers and routers in other regions.
    round_trips: the known distances, sorted by name. Empty in a single data center, where nothing is far.
    """

    def __init__(self, liveness: NodeLiveness) -> None:
        self._liveness = liveness
        self._peers: dict[NodeId, _Distance] = {}
        self.far: frozenset[NodeId] = frozenset()
        self.round_trips: RoundTrips = ()

    def measure(self, peers: Collection[NodeId]) -> None:
        """Take a sample for each of `peers`, and forget all others. Call it about once per second."""
        self._peers = {peer: self._peers.get(peer) or _Distance() for peer in peers}
        for peer, distance in self._peers.items():
            sample_ms = self._liveness.round_trip_ms(peer)
            alive_ms = self._liveness.alive_ms(peer)
            if alive_ms > distance.alive_ms:  # a silent peer's last sample would look steady
                distance.alive_ms = alive_ms
                distance.record(sample_ms)
        self._publish()

    def forget(self, router: NodeId) -> None:
        """Drop the distance to a router that has gone."""
        self._peers.pop(router, None)
        self._publish()

    def _publish(self) -> None:
        known = [(peer, distance.ms) for peer, distance in self._peers.items() if distance.ms is not None]
        self.far = frozenset(peer for peer, ms in known if ms)
        if self.far:
            self.round_trips = tuple(sorted(known))
        else:
            self.round_trips = ()
