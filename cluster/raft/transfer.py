"""Leadership transfer, for maintenance and balance. It takes about one round trip (thesis 3.10).

The leader refuses new proposals, sends its successor all entries, and then tells it to campaign at once (TimeoutNow). Voters
grant this campaign although they hear a leader, because the leader has asked for it (thesis 4.2.3).

Invariants: a leader accepts no proposals during a transfer, and aborts it after a minimum election timeout. So a successor that
cannot catch up blocks the group no longer than that (trap 40). A TimeoutNow cannot be taken back. `may_still_campaign` is true
until its receiver has newer entries, which make the message invalid (trap 38).

A successor that could not serve yet declines, with the refusal of a vote. Earlier releases ignore that, and abort in the end.
"""

from __future__ import annotations

import math

from cluster.errors import InvalidRequest, Transferring, Unavailable
from cluster.ids import LogIndex, ReplicaId
from cluster.raft import election
from cluster.raft.events import Transfer
from cluster.raft.messages import RequestVoteReply, TimeoutNow
from cluster.raft.state import State


def on_transfer(state: State, event: Transfer, now_ms: float) -> None:
    """Leader. During a transfer, the same successor changes nothing and another one is refused."""
    if state.transfer_to == event.to:
        return
    if state.transfer_to is not None:
        state.effects.refusal = transferring(state)
    elif event.to == state.replica or event.to not in state.configuration.voters:
        state.effects.refusal = InvalidRequest(f"replica {event.to} is not another voter of this group")
    elif not _is_there(state, event.to, now_ms):
        state.effects.refusal = Unavailable(f"the node of replica {event.to} is not heard", retry_after_ms=1000)
    elif _needs_snapshot(state, event.to):
        state.effects.refusal = Unavailable(f"replica {event.to} needs a snapshot first", retry_after_ms=1000)
    else:
        begin(state, event.to, now_ms)


def _is_there(state: State, voter: ReplicaId, now_ms: float) -> bool:
    """Whether its node is heard, or it has just answered. A dead successor would hold up proposals for an election timeout."""
    answered = now_ms - state.progress[voter].heard_ms < state.config.resend_timeout_ms
    return answered or now_ms - state.liveness.heard_ms(voter) < state.config.election_timeout_ms_min


def _needs_snapshot(state: State, voter: ReplicaId) -> bool:
    """Whether its next entry was compacted. That also holds in the pause after a snapshot has failed."""
    return state.progress[voter].next_index <= state.log.snapshot.index


def begin(state: State, to: ReplicaId, now_ms: float) -> None:
    state.transfer_to = to
    state.transfer_until_ms = now_ms + state.config.election_timeout_ms_min
    state.timeout_now_sent = False
    state.progress[to].probe_sent = False  # after a long silence, the next probe would come when the transfer is over


def transferring(state: State) -> Transferring:
    """The refusal of proposals during a transfer."""
    successor = "" if state.transfer_to is None else state.transfer_to
    return Transferring("leadership is being handed over", retry_after_ms=state.config.overloaded_retry_ms, successor=successor)


def tell_successor(state: State) -> None:
    """Leader, at the end of each step: send TimeoutNow once the successor has the whole log durably. Proposals do not wait for
    one that needs a snapshot."""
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
    """Leader: the other voter with most of the log. Of several, the one heard last, because a dead one may have the whole log
    too. None if there is no other voter."""

    def rank(voter: ReplicaId) -> tuple[LogIndex, float]:
        progress = state.progress[voter]
        return progress.match_index, max(progress.heard_ms, state.liveness.acked_sent_ms(voter, state.term))

    return max([voter for voter in state.configuration.voters if voter != state.replica], key=rank, default=None)


def call_successor(state: State) -> None:
    """Leader that steps down because its disk hangs: its network works, so it can still tell a successor with the whole log to
    campaign at once (trap 21)."""
    last, to = state.log.last_index, best_successor(state)
    if to is not None and state.progress[to].match_index == last:
        state.send_now(to, TimeoutNow(state.term, last))


def abort_if_due(state: State, now_ms: float) -> None:
    """Leader: abort a transfer that did not succeed within a minimum election timeout (trap 40)."""
    if now_ms >= state.transfer_until_ms:
        _abort(state)


def _abort(state: State) -> None:
    state.transfer_to = None
    state.transfer_until_ms = math.inf


def may_still_campaign(state: State) -> bool:
    """Leader: whether a replica may still campaign because of a TimeoutNow of this term that arrives late."""
    return any(to not in state.progress or state.progress[to].match_index <= last for to, last in state.timeouts_sent.items())


def on_timeout_now(state: State, sender: ReplicaId, message: TimeoutNow, now_ms: float) -> None:
    """Follower or pre-candidate, message of this term. An outdated one gets no reply; the sender aborts the transfer by
    itself."""
    if election.is_behind(state):
        state.send_now(sender, RequestVoteReply(state.term, granted=False, pre=False))
    elif state.may_campaign and message.last_index == state.log.last_index and state.leader in (sender, None):
        election.campaign_for_transfer(state, now_ms)


def on_vote_reply(state: State, sender: ReplicaId, reply: RequestVoteReply, now_ms: float) -> None:
    """Leader. If its successor declines, it goes on after a pause, so that nobody is asked without end."""
    if sender == state.transfer_to and state.timeout_now_sent and reply.term == state.term and not (reply.granted or reply.pre):
        state.transfer_until_ms = min(state.transfer_until_ms, now_ms + state.config.stagger_ms)
    else:
        election.on_late_vote(state, sender, reply, now_ms)
