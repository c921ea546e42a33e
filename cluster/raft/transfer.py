"""Leadership transfer, used for maintenance and rebalancing. It takes about one round trip (thesis 3.10).

The leader rejects new proposals, brings the target up to date, and sends it TimeoutNow so that it campaigns immediately. Voters
ignore leader stickiness for this campaign, because the leader requested it (thesis 4.2.3).

Invariants: a leader accepts no proposals during a transfer, and aborts the transfer after a minimum election timeout, so a
target that cannot catch up blocks the group no longer than that (trap 40). A TimeoutNow cannot be revoked:
`lease.may_still_campaign` is true until the receiver has newer entries, which invalidate the message (trap 38).

A target that cannot serve yet declines by sending a vote rejection.
"""

from __future__ import annotations

import math

from cluster.errors import InvalidRequest, Transferring, Unavailable
from cluster.ids import LogIndex, ReplicaId
from cluster.raft import election
from cluster.raft.events import Transfer
from cluster.raft.messages import RequestVoteReply, TimeoutNow
from cluster.raft.quorum import VoteResult, vote_result
from cluster.raft.state import State


def on_transfer(state: State, event: Transfer, now_ms: float) -> None:
    """Start a transfer as leader. If one is in progress, ignore a request for the same target and reject any other."""
    if state.transfer_to == event.to:
        return
    if state.transfer_to is not None:
        state.effects.refusal = transferring(state)
    elif event.to == state.replica or event.to not in state.configuration.voters:
        state.effects.refusal = InvalidRequest(f"replica {event.to} is not another voter of this group")
    elif not _is_there(state, event.to, now_ms):
        state.effects.refusal = Unavailable(f"the node of replica {event.to} is unreachable", retry_after_ms=1000)
    elif _needs_snapshot(state, event.to):
        state.effects.refusal = Unavailable(f"replica {event.to} needs a snapshot before it can lead", retry_after_ms=1000)
    else:
        begin(state, event.to, now_ms)


def _is_there(state: State, voter: ReplicaId, now_ms: float) -> bool:
    """Whether the voter's node is alive or it just responded. A dead target would block proposals for an election timeout."""
    if state.liveness.is_blocked(voter):
        return False
    answered = now_ms - state.progress[voter].heard_ms < state.config.resend_timeout_ms
    return answered or now_ms - state.liveness.heard_ms(voter) < state.config.election_timeout_ms_min


def _needs_snapshot(state: State, voter: ReplicaId) -> bool:
    """Whether the voter's next entry was compacted. This is also true during the delay after a failed snapshot."""
    return state.progress[voter].next_index <= state.log.snapshot.index


def begin(state: State, to: ReplicaId, now_ms: float) -> None:
    state.transfer_to = to
    state.transfer_until_ms = now_ms + state.config.election_timeout_ms_min
    state.timeout_now_sent = False
    state.progress[to].probe_sent = False  # after a long backoff, the next probe would be too late for the transfer


def transferring(state: State) -> Transferring:
    """Build the error with which proposals are rejected during a transfer."""
    successor = "" if state.transfer_to is None else state.transfer_to
    return Transferring(
        "a leadership transfer is in progress", retry_after_ms=state.config.overloaded_retry_ms, successor=successor
    )


def tell_successor(state: State) -> None:
    """After each leader step, send TimeoutNow if the target has durably stored the whole log.

    If the target needs a snapshot, abort the transfer so that proposals are not blocked.
    """
    to = state.transfer_to
    if to is None or state.timeout_now_sent:
        return
    last = state.log.last_index
    if state.progress[to].match_index == last:
        state.timeout_now_sent = True
        if not state.timeouts_sent:
            state.timeouts_sent = {}
        state.timeouts_sent[to] = last
        state.send_now(to, TimeoutNow(state.term, last))
    elif _needs_snapshot(state, to):
        _abort(state)


def best_successor(state: State) -> ReplicaId | None:
    """Return the other voter with the highest match index, or None if there is no other voter.

    Ties go to the voter with the most recent contact, because a dead voter may also have the whole log.
    """

    def rank(voter: ReplicaId) -> tuple[LogIndex, float]:
        progress = state.progress[voter]
        return progress.match_index, max(progress.heard_ms, state.liveness.acked_sent_ms(voter, state.term))

    return max([voter for voter in state.configuration.voters if voter != state.replica], key=rank, default=None)


def call_successor(state: State) -> None:
    """Ask an up-to-date voter to campaign immediately, before the leader steps down because of a stalled disk (trap 21)."""
    last = state.log.last_index
    to = best_successor(state)
    if to is not None and state.progress[to].match_index == last:
        state.send_now(to, TimeoutNow(state.term, last))


def abort_if_due(state: State, now_ms: float) -> None:
    """Abort a transfer that has not succeeded within a minimum election timeout (trap 40)."""
    if now_ms >= state.transfer_until_ms:
        _abort(state)


def _abort(state: State) -> None:
    state.transfer_to = None
    state.transfer_until_ms = math.inf


def on_timeout_now(state: State, sender: ReplicaId, message: TimeoutNow, now_ms: float) -> None:
    """Handle a TimeoutNow of the current term as follower or pre-candidate.

    A stale one is ignored, and the transfer times out.
    """
    if election.is_behind(state) or _is_cut_off(state):
        state.send_now(sender, decline(message))
    elif state.may_campaign and message.last_index == state.log.last_index and state.leader in (sender, None):
        election.campaign_for_transfer(state, now_ms)


def decline(message: TimeoutNow) -> RequestVoteReply:
    """Build the response with which the target of a transfer declines it."""
    return RequestVoteReply(message.term, granted=False, pre=False)


def _is_cut_off(state: State) -> bool:
    """Whether blocked links separate this replica from every quorum, so that it would have to step down again."""
    usable = {voter: voter == state.replica or not state.liveness.is_blocked(voter) for voter in state.voters}
    return vote_result(state.configuration, usable) is VoteResult.LOST


def on_vote_reply(state: State, sender: ReplicaId, reply: RequestVoteReply, now_ms: float) -> None:
    """Handle a vote response as leader. If the target declines a transfer, abort it after a delay to prevent a tight retry
    loop.
    """
    if sender == state.transfer_to and state.timeout_now_sent and reply.term == state.term and not (reply.granted or reply.pre):
        state.transfer_until_ms = min(state.transfer_until_ms, now_ms + state.config.stagger_ms)
    else:
        election.on_late_vote(state, sender, reply, now_ms)
