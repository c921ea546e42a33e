"""ReadIndex: linearizable reads without a log entry (thesis 6.4).

Each read is assigned an index, and may be served once that entry is applied. The index is confirmed when a quorum acknowledges,
in this term, a heartbeat round that was sent after the read arrived. That proves that no newer leader had committed anything by
then. The index is at least that of the leader's no-op, because a new leader does not yet know how far its predecessors
committed (trap 34).

A lease can replace the round. Leased reads are returned separately, because the process may pause while it computes the result,
so the owner must read the clock and recheck the lease afterwards.

Invariant: acknowledgements are matched to reads by the send time of their round, never by an ID that a retry could reuse (trap
35).
"""

from __future__ import annotations

import math

from cluster.raft import lease, pacing, quorum
from cluster.raft.events import NEVER, PeerAcked, Read
from cluster.raft.state import State


def on_read(state: State, event: Read, now_ms: float) -> None:
    """Confirm a read under the lease, or queue it until a quorum confirms it. Reject it if too many reads are pending."""
    if len(state.reads_waiting) >= state.config.reads_pending_max:
        state.effects.reads_refused.append(event.context)
        return
    index = max(state.commit_index, state.term_start)
    if event.by_lease and lease.holds(state, now_ms):
        state.effects.reads_leased.append((event.context, index))
        return
    if not state.reads_waiting:
        state.reads_waiting = []
    state.reads_waiting.append((event.context, index, now_ms))
    state.next_read_ms = pacing.next_start_ms(state, state.reads_waiting[0][2], state.read_took_ms, now_ms)
    answer_confirmed(state, now_ms)
    state.effects.round_needed = bool(state.reads_waiting)


def refuse_read(state: State, event: Read, now_ms: float) -> None:
    """Reject a read because this replica is not the leader."""
    state.effects.reads_refused.append(event.context)


def on_peer_acked(state: State, event: PeerAcked, now_ms: float) -> None:
    """Record a heartbeat acknowledgement as leader. An acknowledgement for another term proves nothing about this one."""
    if event.term != state.term or event.peer not in state.progress:
        return
    progress = state.progress[event.peer]
    progress.heard_ms = max(progress.heard_ms, event.sent_at_ms)
    if event.sent_at_ms > state.reads_acked.get(event.peer, NEVER):
        if not state.reads_acked:
            state.reads_acked = {}
        state.reads_acked[event.peer] = event.sent_at_ms
        answer_confirmed(state, now_ms)


def answer_confirmed(state: State, now_ms: float) -> None:
    """Release the reads that a quorum has confirmed, oldest first. The quorum is the same as for commits (trap 36)."""
    waiting = state.reads_waiting
    acked = state.reads_acked
    confirmed_ms = quorum.agreed_value(
        state.configuration, lambda voter: math.inf if voter == state.replica else acked.get(voter, NEVER)
    )
    ready = 0
    while ready < len(waiting) and waiting[ready][2] <= confirmed_ms:
        state.effects.reads_ready.append(waiting[ready][:2])
        state.read_took_ms = now_ms - waiting[ready][2]
        ready += 1
    del waiting[:ready]
