"""Paces a leader's work so that it forms batches: when requests may overlap, and when standby followers receive entries.

A proposal or a read takes a round trip to the nearest quorum, plus a local time: for disks, for CPUs and in queues. The next
one may start once the previous one has had that local time, so batches are as large as they would be without the network, and
grow with the load. If the local time exceeds the round trip, overlapping would gain less than smaller batches cost, and the
next request waits until the earlier ones are complete.

A commit needs only a quorum. The followers that formed the last one receive new entries immediately, and the others are
standbys. The leader holds their entries back until a batch is due or the commit is late, so a follower that fails delays only
one commit. A standby that starts late cannot show that it is faster, so at least one proposal in every `notice_after_ms` goes
to all followers at once. Those that respond first form the next quorum.

Invariants: pacing never affects safety. No entry is held for longer than `notice_after_ms`, which to Raft is just a slow
network.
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
BATCH_BYTES = 8 * 1024
"""The size at which a standby's batch is sent early, because a larger one would save almost nothing more."""

# Overlapping requests


def next_start_ms(state: State, oldest_ms: float, took_ms: float, now_ms: float) -> float:
    """Return when a request may follow the one that starts now, or infinity if it must wait until none is in flight.

    oldest_ms: when the oldest request in flight started. A leader whose quorum has stopped responding soon stops overlapping.
    took_ms: the duration of the last complete request.
    """
    round_trip_ms = _quorum_round_trip_ms(state, now_ms)
    if not GAP_MS_MIN < round_trip_ms < math.inf:
        return math.inf
    local_ms = max(took_ms, now_ms - oldest_ms) - round_trip_ms
    if local_ms >= round_trip_ms:
        return math.inf
    return now_ms + max(local_ms, round_trip_ms / GAPS_MAX, GAP_MS_MIN)


def _quorum_round_trip_ms(state: State, now_ms: float) -> float:
    """Return the round trip within which a quorum is reached, or infinity if too few voters respond.

    A silent voter does not count, or the distance to the voter that replaces it in the quorum would look like local time.
    """
    round_trips_ms = {voter: state.liveness.round_trip_ms(voter) for voter in state.voters if voter != state.replica}
    if max(round_trips_ms.values(), default=0.0) <= GAP_MS_MIN:
        return 0.0
    for voter in round_trips_ms:
        if state.liveness.heard_ms(voter) < now_ms - state.config.election_timeout_ms_min:
            round_trips_ms[voter] = math.inf
    return -quorum.agreed_value(state.configuration, lambda voter: -round_trips_ms.get(voter, 0.0))


def in_transit_max(state: State, peer: ReplicaId) -> int:
    """Return how many paced proposals a follower may have left to acknowledge only because of its distance."""
    return int(state.liveness.round_trip_ms(peer) / GAP_MS_MIN)


# Standbys


def choose_standbys(state: State) -> None:
    """Make standbys of the followers that the latest commit did not need."""
    for progress in state.progress.values():
        progress.standby = progress.match_index < state.commit_index


def release_due(state: State, now_ms: float) -> None:
    """Release the held entries if they are due, and set the time at which their commit is late."""
    last_index = state.log.last_index
    if state.commit_index == last_index:
        state.release_ms = math.inf
    elif state.released < last_index:
        state.release_ms = min(state.release_ms, now_ms + state.config.standby_delay_ms)
    if _is_due(state, now_ms):
        state.released = last_index
        state.held_bytes = 0
        state.release_ms = math.inf
        if state.effects.ticket is not None:
            state.measure_ms = now_ms + state.config.notice_after_ms


def _is_due(state: State, now_ms: float) -> bool:
    if now_ms >= state.release_ms or state.held_bytes >= BATCH_BYTES:
        return True
    if state.transfer_to is not None or state.configured > state.released:
        return True
    if state.effects.ticket is None:
        return now_ms >= state.notice_ms
    # A batch that is half due goes out with a proposal, which saves the leader a turn.
    return now_ms >= min(state.measure_ms, state.notice_ms - state.config.notice_after_ms / 2)
