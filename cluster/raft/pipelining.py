"""Paces a leader's proposals and read confirmations, so that they share the network's round trip but still form batches.

A request takes a round trip to the nearest quorum, plus a local time: for disks, for CPUs and in queues. The next request may
start once the previous one has had that local time, so batches are as large as they would be without the network, and grow with
the load. If the local time exceeds the round trip, overlapping would gain less than smaller batches cost, and the next request
waits until the earlier ones are complete.

Invariant: pacing is advice to the owner, and never affects safety.
"""

from __future__ import annotations

import math

from cluster.ids import ReplicaId
from cluster.raft import quorum
from cluster.raft.state import State

GAP_MS_MIN = 1.0
"""The minimum time between overlapping requests. Nothing overlaps on a shorter round trip."""
GAPS_MAX = 32
"""The maximum number of requests that start within one round trip. More would save under 2% of the latency."""


def next_start_ms(state: State, oldest_ms: float, took_ms: float, now_ms: float) -> float:
    """Return when a request may follow the one that starts now, or infinity if it must wait until none is in flight.

    oldest_ms: when the oldest request in flight started. A leader whose quorum has stopped responding soon stops overlapping.
    took_ms: the duration of the last complete request.
    """
    round_trip_ms = _quorum_round_trip_ms(state)
    if round_trip_ms <= GAP_MS_MIN:
        return math.inf
    local_ms = max(took_ms, now_ms - oldest_ms) - round_trip_ms
    if local_ms >= round_trip_ms:
        return math.inf
    return now_ms + max(local_ms, round_trip_ms / GAPS_MAX, GAP_MS_MIN)


def _quorum_round_trip_ms(state: State) -> float:
    """Return the round trip within which a quorum is reached."""
    own, round_trip_ms = state.replica, state.liveness.round_trip_ms
    return -quorum.agreed_value(state.configuration, lambda voter: 0.0 if voter == own else -round_trip_ms(voter))


def in_transit_max(state: State, peer: ReplicaId) -> int:
    """Return how many paced proposals a follower may have left to acknowledge only because of its distance."""
    return int(state.liveness.round_trip_ms(peer) / GAP_MS_MIN)
