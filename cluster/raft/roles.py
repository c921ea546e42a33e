"""The transitions between the four roles (paper 5.1, figure 4; PreVote of thesis 9.6).

    FOLLOWER -> PRE_CANDIDATE -> CANDIDATE -> LEADER, and from each of them back to FOLLOWER

Invariant: a leader that steps down refuses its waiting reads and forgets its followers in the same step.
"""

from __future__ import annotations

import math

from cluster.empty import NO_ENTRIES, NO_ITEMS
from cluster.ids import LogIndex, ReplicaId, Term
from cluster.raft import lease
from cluster.raft.effects import Loss, Role
from cluster.raft.log import size_of
from cluster.raft.messages import Run
from cluster.raft.progress import Progress
from cluster.raft.state import NOBODY, State


def arm_election(state: State, now_ms: float) -> None:
    """Restart the election timeout with a new random length. A replica that may not campaign needs none, unless it waits to
    hear a lost leader again, or for votes all the same."""
    if state.may_campaign or state.lost_leader is not None or state.role is not Role.FOLLOWER:
        timeout_ms = state.random.uniform(state.config.election_timeout_ms_min, state.config.election_timeout_ms_max)
        state.deadline_ms = now_ms + timeout_ms
    else:
        state.deadline_ms = math.inf


def become_follower(state: State, term: Term, leader: ReplicaId | None, now_ms: float) -> None:
    """Become follower in `term`, of `leader` if it is known.

    A follower that only learns of a higher term keeps its election timeout. Otherwise a candidate that cannot win would keep
    the others from campaigning.
    """
    assert term >= state.term, "terms never fall"
    was = state.role
    if state.leader is not None and term > state.term:
        state.loss = Loss.LATER_TERM
    elif was is Role.LEADER:
        state.loss = Loss.NO_MAJORITY
    if term > state.term:
        if was is not Role.LEADER:
            state.promised_until_ms = lease.promised_until_ms(state)  # from now on, liveness is asked about the new term only
        state.save_vote(term, NOBODY)
    if was is Role.LEADER:
        _leave_leadership(state)
    state.role = Role.FOLLOWER
    if leader != state.leader:
        state.leader = leader
        state.leader_listed = False
    state.votes = NO_ENTRIES
    state.self_vote_sequence = 0
    if leader is not None:
        state.heard_ms = now_ms
        state.lost_leader = None
        state.lost_retries = 0
    if leader is not None or was is not Role.FOLLOWER:
        arm_election(state, now_ms)


def become_pre_candidate(state: State, now_ms: float) -> None:
    """Begin a pre-vote. It changes nothing durable."""
    assert state.role is not Role.LEADER, "who leads has no reason to campaign"
    state.role = Role.PRE_CANDIDATE
    if state.leader is not None:
        state.loss = Loss.SILENT
    state.leader = None
    state.votes = {state.replica: True}
    state.self_vote_sequence = 0
    arm_election(state, now_ms)


def become_candidate(state: State, now_ms: float, *, transfer: bool = False) -> None:
    """Enter the next term and vote for itself. The vote counts once it is durable (trap 1)."""
    assert transfer or state.role is Role.PRE_CANDIDATE, "a campaign begins with a pre-vote unless the leader wants it"
    assert state.role is not Role.LEADER, "who leads has no reason to campaign"
    state.role = Role.CANDIDATE
    if transfer:
        state.loss = Loss.HANDED_OVER
    state.leader = None
    state.save_vote(Term(state.term + 1), state.replica)
    state.votes = {}
    state.self_vote_sequence = state.sequence + 1
    arm_election(state, now_ms)


def become_leader(state: State, now_ms: float) -> None:
    """Lead the term, and append its no-op: entries of earlier terms are committed only with it (paper 5.4.2, 8)."""
    assert state.role is Role.CANDIDATE, "leaders are elected"
    state.role = Role.LEADER
    state.leader = state.replica
    state.lost_leader = None
    state.lost_retries = 0
    state.votes = NO_ENTRIES
    state.self_vote_sequence = 0
    state.term_start = LogIndex(state.log.last_index + 1)
    state.progress = {peer: Progress(state.term_start, now_ms) for peer in state.peers}
    state.check_quorum_ms = now_ms + state.config.election_timeout_ms_min
    no_op = [b""]
    state.append(Run(state.term_start, state.term, no_op), size_of(no_op))


def _leave_leadership(state: State) -> None:
    state.effects.reads_refused.extend(context for context, _, _ in state.reads_waiting)
    state.reads_waiting = NO_ITEMS
    state.proposals = NO_ITEMS
    state.reads_acked = NO_ENTRIES
    state.progress = NO_ENTRIES
    state.timeouts_sent = NO_ENTRIES
    state.uncommitted_bytes = 0
    state.check_quorum_ms = math.inf
    state.retry_ms = math.inf
    state.notice_ms = math.inf
    state.transfer_until_ms = math.inf
    state.transfer_to = None
    state.retiring = False
    state.timeout_now_sent = False
