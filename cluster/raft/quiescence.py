"""Quiescence: an idle replica stops its timer, so an idle group costs its node nothing (traps 50 to 53).

A quiesced replica relies on the node liveness that it last observed, and the owner steps
`LivenessChanged` when that may have changed. Three kinds of replica quiesce:

- a follower that has applied all entries, and whose leader's node lists the group in this term;
- a leader whose followers are all up to date or unreachable, while a quorum acknowledges its heartbeats;
- a follower without a leader, while too few voters are alive for an election.

Almost every event wakes the replica and is then handled normally. Quiescence is a local decision, so one replica may quiesce
while the others are active. Time continues to pass, so votes, leases and CheckQuorum work as usual (trap 52).

Invariants: a quiesced replica has no write, proposal, read, transfer or configuration change in progress. A leader that wakes
without a quorum steps down before it handles the event.
"""

from __future__ import annotations

import math

from cluster.raft import election, quorum, replication, roles
from cluster.raft.effects import Role
from cluster.raft.events import NEVER
from cluster.raft.progress import Progress, ProgressState
from cluster.raft.state import State


def quiesce_if_idle(state: State, now_ms: float) -> None:
    """Quiesce if the replica has nothing to wait for. Called after a liveness check."""
    if state.writes:
        return
    done = state.last_applied == state.log.last_index
    if state.role is Role.LEADER:
        state.quiesced = done and _leader_may_quiesce(state, now_ms)
    elif state.role is Role.FOLLOWER and state.may_campaign:
        if state.leader is None:
            state.quiesced = not election.could_win(state, now_ms)
        else:
            state.quiesced = done and _recent(state, state.liveness.leader_heard_ms(state.leader, state.term), now_ms)
    if state.quiesced:
        state.log.trim(state.last_applied, 0)  # entries can be reread from disk if needed
        if not state.config.lease_reads:  # with leases, `heard_ms` marks the start of a promise
            state.heard_ms = NEVER  # a quiesced replica gets no `LeaderLost`, so it must rely on node liveness alone


def wake(state: State, now_ms: float) -> None:
    """Restart the timers before an event is handled. A leader without a quorum steps down."""
    state.quiesced = False
    if state.role is not Role.LEADER:
        roles.arm_election(state, now_ms)
        return
    state.retry_ms = min([progress.retry_at_ms for progress in state.progress.values()], default=math.inf)
    if not replication.check_quorum(state, now_ms):
        roles.become_follower(state, state.term, None, now_ms)


def _leader_may_quiesce(state: State, now_ms: float) -> bool:
    """Whether nothing is in progress, all live followers are up to date, and a quorum acknowledges heartbeats."""
    if state.reads_waiting or state.transfer_to is not None or state.configuration.outgoing:
        return False
    if state.replica not in state.configuration.voters:
        return False
    liveness = state.liveness
    term = state.term
    for peer, progress in state.progress.items():
        if not _has_everything(state, progress) and _recent(state, liveness.heard_ms(peer), now_ms):
            return False
    acked_ms = quorum.agreed_value(
        state.configuration, lambda voter: now_ms if voter == state.replica else liveness.acked_sent_ms(voter, term)
    )
    return _recent(state, acked_ms, now_ms)


def _has_everything(state: State, progress: Progress) -> bool:
    return progress.state is ProgressState.REPLICATE and progress.commit_index == progress.match_index == state.log.last_index


def _recent(state: State, at_ms: float, now_ms: float) -> bool:
    return now_ms - at_ms < state.config.election_timeout_ms_min
