"""ReadIndex: linearizable reads without a log entry (thesis 6.4).

A read gets an index: it may be answered once that entry is applied. The index is confirmed when a quorum has acknowledged, in
this term, a heartbeat round that was sent after the read came. Until then no other leader can have committed anything. The
index is at least that of this leader's no-op, because a new leader does not know yet how far earlier leaders had committed
(trap 34).

A lease can replace the round. Such reads are returned separately, because the process may be stopped while it computes the
answer. So the owner checks the lease again afterwards, with a new time.

Invariant: an acknowledgement is matched to reads by the time at which its round was sent, never by a name that a retry could
reuse (trap 35).
"""

from __future__ import annotations

import math

from cluster.raft import lease, quorum
from cluster.raft.events import NEVER, PeerAcked, Read
from cluster.raft.state import State


def on_read(state: State, event: Read, now_ms: float) -> None:
    """Leader. Confirm the read by a lease, or let it wait for a quorum. Refuse it if too many wait."""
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
    answer_confirmed(state)
    state.effects.round_needed = bool(state.reads_waiting)


def refuse_read(state: State, event: Read, now_ms: float) -> None:
    """Any role but leader."""
    state.effects.reads_refused.append(event.context)


def on_peer_acked(state: State, event: PeerAcked, now_ms: float) -> None:
    """Leader. An acknowledgement of another term proves nothing about this one."""
    if event.term != state.term or event.peer not in state.progress:
        return
    progress = state.progress[event.peer]
    progress.heard_ms = max(progress.heard_ms, event.sent_at_ms)
    if event.sent_at_ms > state.reads_acked.get(event.peer, NEVER):
        if not state.reads_acked:
            state.reads_acked = {}
        state.reads_acked[event.peer] = event.sent_at_ms
        answer_confirmed(state)


def answer_confirmed(state: State) -> None:
    """Return the reads that a quorum has confirmed, oldest first. The quorum is the same as for commits (trap 36)."""
    waiting = state.reads_waiting
    acked = state.reads_acked
    confirmed_ms = quorum.agreed_value(
        state.configuration, lambda voter: math.inf if voter == state.replica else acked.get(voter, NEVER)
    )
    ready = 0
    while ready < len(waiting) and waiting[ready][2] <= confirmed_ms:
        state.effects.reads_ready.append(waiting[ready][:2])
        ready += 1
    del waiting[:ready]
