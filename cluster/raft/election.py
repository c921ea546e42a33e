"""Elections: campaigns, votes, and the fast replacement of a lost leader (paper 5.2, 5.4.1; thesis 9.6, 6.4.1).

A campaign has two rounds. The pre-vote asks whether the vote could be won, and changes no state at any replica. So a replica
that was cut off does not come back with a higher term and depose a healthy leader. The vote itself enters the next term.

Invariants: a replica votes at most once in a term, and only for a log at least as up to date as its own. The vote is durable
before the reply leaves. Term and log alone decide; a replica also answers if it is no voter in its own configuration (trap 16).
"""

from __future__ import annotations

from cluster.ids import ReplicaId, Term
from cluster.raft import lease, quorum, roles
from cluster.raft.effects import Loss, Role
from cluster.raft.events import Campaign, Deadline, LeaderLost, LivenessChanged
from cluster.raft.messages import RequestVote, RequestVoteReply
from cluster.raft.quorum import VoteResult, vote_result
from cluster.raft.state import NOBODY, State

LOST_RETRIES_MAX = 3
"""How many campaigns after one LeaderLost are repeated quickly. The first may be refused, because voters notice the loss at
different times. More are useless: then a majority is gone."""

BEHIND_ENTRIES = 64
"""A replica that must apply more than this before it can serve lets others lead first. After a restart that is usual."""

_RANK_MULTIPLIER = 2_654_435_761  # Knuth's multiplicative hash: neighbouring shards and terms get different first candidates


def rank_of(replica: ReplicaId, candidates: list[ReplicaId], shard: int, term: Term) -> int:
    """When it is this replica's turn to campaign after a loss, 0 for the first. All replicas compute the same order, and it
    differs between shards, so that the shards of a dead node get different leaders."""
    offset = ((shard * _RANK_MULTIPLIER + term * 40_503) & 0xFFFF_FFFF) >> 16
    return (candidates.index(replica) - offset) % len(candidates)


def hears_leader(state: State, now_ms: float) -> bool:
    """Whether the leader is known and was heard within the minimum election timeout (thesis 4.2.3)."""
    if state.leader is None:
        return False
    if state.role is Role.LEADER:
        return True  # a leader without a quorum steps down (CheckQuorum)
    return now_ms - _heard_ms(state, state.leader) < state.config.election_timeout_ms_min


def _sticks_to_leader(state: State, now_ms: float) -> bool:
    return hears_leader(state, now_ms) or now_ms < lease.promised_until_ms(state)


def _refuses_to_elect(state: State, request: RequestVote, now_ms: float) -> bool:
    """Whether to refuse a vote because of the present leader. In the candidate's own term, too: this replica may have learned
    that term from another message, while its promise to the leader of an earlier term still holds."""
    if request.term > state.term:
        return _sticks_to_leader(state, now_ms)
    return request.term == state.term and now_ms < lease.promised_until_ms(state)


def _heard_ms(state: State, leader: ReplicaId) -> float:
    return max(state.heard_ms, state.liveness.leader_heard_ms(leader, state.term))


# Campaigns


def on_follower_deadline(state: State, _: Deadline, now_ms: float) -> None:
    """Wait on if the leader was heard; else campaign."""
    if state.leader is not None:
        heard_ms = _heard_ms(state, state.leader)
        if now_ms - heard_ms < state.config.election_timeout_ms_min:
            roles.arm_election(state, heard_ms)
            return
    elif state.lost_leader is not None and _heard_since_lost(state, state.lost_leader):
        _follow_listed(state, state.lost_leader, now_ms)
        return
    if state.may_campaign:
        _stand(state, now_ms)
    else:
        roles.arm_election(state, now_ms)


def on_liveness_changed(state: State, _: LivenessChanged, now_ms: float) -> None:
    """Follower: check the leader as at a deadline. All followers do so at the same time, so each campaigns in its turn.

    An AppendEntries may have come after the last heartbeat. Then the turn begins when that is an election timeout ago, too.
    """
    if state.leader is not None:
        if not hears_leader(state, now_ms):
            on_leader_lost(state, LeaderLost(), now_ms)
        elif state.may_campaign:
            turn_ms = _rank_without(state, state.leader) * state.config.stagger_ms
            due_ms = _heard_ms(state, state.leader) + state.config.election_timeout_ms_min + turn_ms
            state.deadline_ms = min(state.deadline_ms, due_ms)
    elif state.lost_leader is not None and _heard_since_lost(state, state.lost_leader):
        _follow_listed(state, state.lost_leader, now_ms)
    elif state.may_campaign and (leader := _listed_leader(state, now_ms)) is not None:
        _follow_listed(state, leader, now_ms)  # with too few voters for an election it would fall asleep before its deadline


def could_win(state: State, now_ms: float) -> bool:
    """Whether the nodes of enough voters are alive. Otherwise a campaign would only send useless messages."""
    liveness = state.liveness

    def heard_ms(voter: ReplicaId) -> float:
        return now_ms if voter == state.replica else liveness.heard_ms(voter)

    return now_ms - quorum.agreed_value(state.configuration, heard_ms) < state.config.election_timeout_ms_min


def _heard_since_lost(state: State, leader: ReplicaId) -> bool:
    """Whether the lost leader was heard again: its node has listed this group since."""
    return state.liveness.leader_heard_ms(leader, state.term) > state.lost_ms


def on_candidate_deadline(state: State, _: Deadline, now_ms: float) -> None:
    """No majority in time: campaign again."""
    _stand(state, now_ms)


def on_campaign(state: State, _: Campaign, now_ms: float) -> None:
    if state.may_campaign:
        _pre_campaign(state, now_ms)


def on_leader_lost(state: State, _: LeaderLost, now_ms: float) -> None:
    """Give up the leader, and campaign when it is this replica's turn."""
    if state.leader is None and state.lost_leader is not None:
        return  # the same loss, reported again
    if state.config.lease_reads:
        _hasten_election(state, now_ms)
        return
    _lose_leader(state, now_ms)
    if not state.may_campaign:
        roles.arm_election(state, now_ms)
        return
    rank = _rank_without(state, state.lost_leader)
    if rank == 0:
        _stand(state, now_ms)
    else:
        state.deadline_ms = min(state.deadline_ms, now_ms + rank * state.config.stagger_ms)


def _lose_leader(state: State, now_ms: float) -> None:
    state.lost_leader = state.leader
    state.lost_ms = now_ms
    state.lost_retries = 0
    state.loss = Loss.SILENT
    state.leader = None


def _hasten_election(state: State, now_ms: float) -> None:
    """LeaderLost with leases on: campaign once the promise has ended, in this replica's turn instead of after a random timeout.
    The leader may be alive behind a broken connection and answer reads, so the promise still holds (trap 39)."""
    if state.may_campaign:
        turn_ms = _rank_without(state, state.leader) * state.config.stagger_ms
        state.deadline_ms = min(state.deadline_ms, max(now_ms, lease.promised_until_ms(state)) + turn_ms)


def _rank_without(state: State, lost: ReplicaId | None) -> int:
    """This replica's turn to campaign. The lost leader gets none, and a replica without a vote comes last. One that is behind
    also waits until the others have repeated a refused campaign.
    """
    candidates = [voter for voter in state.voters if voter != lost]
    if state.replica not in candidates:
        return len(candidates)
    rank = rank_of(state.replica, candidates, state.shard, state.term)
    return rank + 2 * len(state.voters) + 1 if is_behind(state) else rank


def is_behind(state: State) -> bool:
    """Whether documents would stand still if this replica led now, until it has applied its log or got the code for it."""
    return state.stalled or state.commit_index - state.last_applied > BEHIND_ENTRIES


def _waits_for_promise(state: State, now_ms: float) -> bool:
    """Whether a leader may still rely on this voter's promise. Then the next deadline is after its end."""
    until_ms = lease.promised_until_ms(state)
    if now_ms >= until_ms:
        return False
    state.deadline_ms = until_ms + state.random.random() * state.config.stagger_ms
    return True


def _stand(state: State, now_ms: float) -> None:
    """Campaign if it can be won, else wait. If this term has a leader, follow it instead.

    A sleeping leader sends no message to this group. With leases on, this node would also renew its promise to that leader with
    every heartbeat, and no campaign could ever begin.
    """
    leader = _listed_leader(state, now_ms)
    if leader is not None:
        _follow_listed(state, leader, now_ms)
    elif could_win(state, now_ms):
        _pre_campaign(state, now_ms)
    elif state.role is Role.FOLLOWER:
        if state.leader is not None:
            _lose_leader(state, now_ms)  # it is silent, and only a follower without a leader can sleep until that changes
        roles.arm_election(state, now_ms)
    else:
        roles.become_follower(state, state.term, None, now_ms)


def _listed_leader(state: State, now_ms: float) -> ReplicaId | None:
    """The peer whose node says that it leads this group in this term, unless it was lost since."""
    for peer in state.peers:
        heard_ms = state.liveness.leader_heard_ms(peer, state.term)
        if now_ms - heard_ms < state.config.election_timeout_ms_min and (peer != state.lost_leader or heard_ms > state.lost_ms):
            return peer
    return None


def _follow_listed(state: State, leader: ReplicaId, now_ms: float) -> None:
    """Follow a leader that has sent no message in this term, because its node lists the group."""
    roles.become_follower(state, state.term, leader, now_ms)
    state.leader_listed = True


def _pre_campaign(state: State, now_ms: float) -> None:
    if _waits_for_promise(state, now_ms):
        return
    if state.disk_hangs(now_ms):
        # Its own vote could not become durable, and a higher term would only disturb the replicas that can lead (trap 21).
        if state.role is not Role.FOLLOWER:
            roles.become_follower(state, state.term, None, now_ms)
        roles.arm_election(state, now_ms)
        return
    if state.leader is not None:
        state.lost_leader = None
    roles.become_pre_candidate(state, now_ms)
    if vote_result(state.configuration, state.votes) is VoteResult.WON:
        _campaign(state, now_ms)
        return
    request = RequestVote(Term(state.term + 1), state.log.last_index, state.log.last_term, pre=True)
    for voter in state.voters:
        if voter != state.replica:
            state.send_now(voter, request)


def campaign_for_transfer(state: State, now_ms: float) -> None:
    """The leader has asked for this campaign. It needs no pre-vote, and voters grant it although they hear the leader (thesis
    4.2.3)."""
    state.lost_leader = None
    _campaign(state, now_ms, transfer=True)


def _campaign(state: State, now_ms: float, *, transfer: bool = False) -> None:
    if not transfer and now_ms < lease.promised_until_ms(state):
        _give_up(state, now_ms)  # the leader was heard during the pre-vote
        return
    roles.become_candidate(state, now_ms, transfer=transfer)
    request = RequestVote(state.term, state.log.last_index, state.log.last_term, pre=False, transfer=transfer)
    for voter in state.voters:
        if voter != state.replica:
            state.send_after_persist(voter, request)


# Votes


def on_vote_request(state: State, sender: ReplicaId, request: RequestVote, now_ms: float) -> None:
    """Any role. Grant one vote in a term, to a log at least as up to date. Refuse while the leader is heard, unless the leader
    itself has asked for the election."""
    if request.pre:
        _answer_pre_vote(state, sender, request, now_ms)
        return
    if not request.transfer and _refuses_to_elect(state, request, now_ms):
        state.send_now(sender, RequestVoteReply(state.term, granted=False, pre=False))
        return
    if request.term > state.term:
        roles.become_follower(state, request.term, None, now_ms)
        if request.transfer:
            state.loss = Loss.HANDED_OVER
    granted = request.term == state.term and state.voted_for in (NOBODY, sender) and _complete(state, request)
    if granted:
        if state.voted_for != sender:
            state.save_vote(state.term, sender)
        roles.arm_election(state, now_ms)
    # A refusal waits for the write too: it names a term that this replica must not forget.
    state.send_after_persist(sender, RequestVoteReply(state.term, granted, pre=False))


def _answer_pre_vote(state: State, sender: ReplicaId, request: RequestVote, now_ms: float) -> None:
    sticks, complete = _sticks_to_leader(state, now_ms), _complete(state, request)
    granted = request.term > state.term and not sticks and complete
    # A grant repeats the candidate's term. A refusal names the voter's own term, which the candidate adopts (traps 17, 18).
    state.send_now(sender, RequestVoteReply(request.term if granted else state.term, granted, pre=True))
    if not complete and not sticks and state.role is Role.FOLLOWER and not state.may_campaign:
        # The candidate asks because its log says that this replica is a voter. This log is longer, so the candidate never gets
        # the vote, and may never win without it. Only the replica with the longest log can win. It may not know that it has a
        # vote, so it must campaign all the same, or the group would have no leader for ever (thesis 4.2.2).
        _stand(state, now_ms)


def _complete(state: State, request: RequestVote) -> bool:
    """Paper 5.4.1: the candidate's log is at least as up to date as this one."""
    return (request.last_term, request.last_index) >= (state.log.last_term, state.log.last_index)


# Results


def on_pre_candidate_vote(state: State, sender: ReplicaId, reply: RequestVoteReply, now_ms: float) -> None:
    if not reply.pre:
        return
    if reply.granted:
        if reply.term != state.term + 1:
            return  # for an earlier campaign
    elif reply.term > state.term:
        roles.become_follower(state, reply.term, None, now_ms)
        return
    state.votes[sender] = reply.granted
    verdict = _verdict(state, now_ms)
    if verdict is VoteResult.WON:
        _campaign(state, now_ms)
    elif verdict is VoteResult.LOST:
        _give_up(state, now_ms)


def on_candidate_vote(state: State, sender: ReplicaId, reply: RequestVoteReply, now_ms: float) -> None:
    if reply.pre:
        if not reply.granted and reply.term > state.term:
            roles.become_follower(state, reply.term, None, now_ms)
        return
    state.votes[sender] = reply.granted
    count_votes(state, now_ms)


def on_late_vote(state: State, _: ReplicaId, reply: RequestVoteReply, now_ms: float) -> None:
    """Follower or leader: the campaign is over. A refusal still matters if it names a higher term."""
    if not reply.granted and reply.term > state.term:
        roles.become_follower(state, reply.term, None, now_ms)


def count_votes(state: State, now_ms: float) -> None:
    """Become leader with a majority of votes; become follower when a majority is impossible."""
    verdict = _verdict(state, now_ms)
    if verdict is VoteResult.WON:
        roles.become_leader(state, now_ms)
    elif verdict is VoteResult.LOST:
        _give_up(state, now_ms)


def _verdict(state: State, now_ms: float) -> VoteResult:
    """Count the votes. After a loss, nothing is expected of voters whose nodes are not heard. Otherwise a refused candidate
    would wait for the lost leader's own vote until its time is up: with three voters, one refusal is no majority.
    """
    verdict = vote_result(state.configuration, state.votes)
    if verdict is not VoteResult.PENDING or state.lost_leader is None or all(state.votes.values()):
        return verdict
    silent = [
        voter for voter in state.voters if now_ms - state.liveness.heard_ms(voter) >= state.config.election_timeout_ms_min
    ]
    return vote_result(state.configuration, dict.fromkeys(silent, False) | state.votes)


def _give_up(state: State, now_ms: float) -> None:
    roles.become_follower(state, state.term, None, now_ms)
    if state.lost_leader is not None and state.lost_retries < LOST_RETRIES_MAX:
        state.lost_retries += 1
        turn_ms = state.config.stagger_ms * len(state.voters)
        state.deadline_ms = min(state.deadline_ms, now_ms + turn_ms * (1.0 + state.random.random()))
