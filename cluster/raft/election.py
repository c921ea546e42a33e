"""Leader election: campaigns, votes and fast failover (paper 5.2, 5.4.1; thesis 9.6, 6.4.1).

A campaign has two rounds. The pre-vote checks whether the election could be won, without changing any replica's state, so a
partitioned replica cannot rejoin with a higher term and depose a healthy leader. Only the real vote increments the term.

Invariants: a replica votes at most once per term, and only for a log that is at least as up to date as its own. The vote is
durable before the response is sent. The configuration plays no part: a replica responds even if its own configuration does not
list it as a voter (trap 16).
"""

from __future__ import annotations

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import ReplicaId, Term
from cluster.raft import lease, quorum, roles
from cluster.raft.effects import LeaderLossReason, Role
from cluster.raft.events import Campaign, Deadline, LeaderLost, LivenessChanged
from cluster.raft.messages import RequestVote, RequestVoteReply
from cluster.raft.quorum import VoteResult, vote_result
from cluster.raft.state import NOBODY, RejectedPreVote, State

LOST_RETRIES_MAX = 3
"""The maximum number of fast campaign retries after one LeaderLost. The first campaign may be rejected because voters detect
the failure at different times. If the retries fail too, a majority is probably down and more would not help.
"""

BEHIND_ENTRIES = 64
"""The apply backlog above which a replica defers to other candidates. Such a backlog is common after a restart."""

_RANK_MULTIPLIER = 2_654_435_761  # Knuth's multiplicative hash: adjacent shards and terms get different first candidates


def rank_of(replica: ReplicaId, candidates: list[ReplicaId], shard: int, term: Term) -> int:
    """Return this replica's position in the campaign order after a leader failure, starting at 0.

    All replicas compute the same order. It varies by shard so that the shards of a failed node get different leaders.
    """
    offset = ((shard * _RANK_MULTIPLIER + term * 40_503) & 0xFFFF_FFFF) >> 16
    return (candidates.index(replica) - offset) % len(candidates)


def hears_leader(state: State, now_ms: float) -> bool:
    """Whether the leader is known and has been in contact within the minimum election timeout (thesis 4.2.3)."""
    if state.leader is None:
        return False
    if state.role is Role.LEADER:
        return True  # a leader without a quorum steps down (CheckQuorum)
    return now_ms - _heard_ms(state, state.leader) < state.config.election_timeout_ms_min


def _sticks_to_leader(state: State, now_ms: float) -> bool:
    return hears_leader(state, now_ms) or now_ms < lease.promised_until_ms(state)


def _refuses_to_elect(state: State, request: RequestVote, now_ms: float) -> bool:
    """Whether leader stickiness or a lease promise forbids this vote.

    A promise also applies in the candidate's own term: this replica may have learned that term from another message while its
    promise to an earlier leader is still in effect.
    """
    if request.term > state.term:
        return _sticks_to_leader(state, now_ms)
    return request.term == state.term and now_ms < lease.promised_until_ms(state)


def _heard_ms(state: State, leader: ReplicaId) -> float:
    return max(state.heard_ms, state.liveness.leader_heard_ms(leader, state.term))


# Campaigns


def on_follower_deadline(state: State, _: Deadline, now_ms: float) -> None:
    """Restart the election timer if the leader has been in contact, and campaign otherwise."""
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
    """Recheck the leader, as a follower does at its deadline. All followers do this together, so they campaign in rank order.

    If an AppendEntries arrived after the last heartbeat, the staggered delay starts one election timeout after that message.
    """
    if state.leader is not None:
        if not hears_leader(state, now_ms):
            on_leader_lost(state, LeaderLost(), now_ms)
        elif state.may_campaign:
            turn_ms = _rank_without(state, state.leader) * _stagger_ms(state)
            due_ms = _heard_ms(state, state.leader) + state.config.election_timeout_ms_min + turn_ms
            state.deadline_ms = min(state.deadline_ms, due_ms)
    elif state.lost_leader is not None and _heard_since_lost(state, state.lost_leader):
        _follow_listed(state, state.lost_leader, now_ms)
    elif state.may_campaign and (leader := _listed_leader(state, now_ms)) is not None:
        _follow_listed(state, leader, now_ms)  # with too few voters for an election, it would quiesce before its deadline


def could_win(state: State, now_ms: float) -> bool:
    """Whether the nodes of a quorum of voters are alive. If not, a campaign would only waste messages."""
    liveness = state.liveness

    def heard_ms(voter: ReplicaId) -> float:
        return now_ms if voter == state.replica else liveness.heard_ms(voter)

    return now_ms - quorum.agreed_value(state.configuration, heard_ms) < state.config.election_timeout_ms_min


def _heard_since_lost(state: State, leader: ReplicaId) -> bool:
    """Whether the lost leader's node has listed this group in a heartbeat since the loss."""
    return state.liveness.leader_heard_ms(leader, state.term) > state.lost_ms


def on_candidate_deadline(state: State, _: Deadline, now_ms: float) -> None:
    """Campaign again after the election timed out."""
    _stand(state, now_ms)


def on_campaign(state: State, _: Campaign, now_ms: float) -> None:
    if state.may_campaign:
        _pre_campaign(state, now_ms)


def on_leader_lost(state: State, _: LeaderLost, now_ms: float) -> None:
    """Forget the leader, and schedule a campaign according to this replica's rank.

    Voters detect a failure at different times. If this one has just rejected a candidate that was faster, it answers again.
    """
    if state.leader is None and state.lost_leader is not None:
        return  # a duplicate report
    if state.config.lease_reads:
        _hasten_election(state, now_ms)
        return
    _lose_leader(state, now_ms)
    rank = _rank_without(state, state.lost_leader)
    rejected = state.rejected_pre_vote
    state.rejected_pre_vote = None
    if rejected is not None and now_ms - rejected.at_ms >= _retry_delay_ms(state):
        rejected = None  # the candidate has had time to ask again
    if not state.may_campaign:
        roles.arm_election(state, now_ms)
    elif rank == 0 and rejected is None:
        _stand(state, now_ms)
    else:
        # Replace the deadline even if it is earlier: a leftover timer would defeat the order.
        state.deadline_ms = now_ms + max(rank, 1) * _stagger_ms(state)
    if rejected is not None:
        _answer_pre_vote(state, rejected.candidate, rejected.request, now_ms)


def _lose_leader(state: State, now_ms: float) -> None:
    state.lost_leader = state.leader
    state.lost_ms = now_ms
    state.lost_retries = 0
    state.loss = LeaderLossReason.SILENT
    state.leader = None


def _hasten_election(state: State, now_ms: float) -> None:
    """Handle LeaderLost with leases enabled: campaign in rank order once the promise expires, without a random timeout.

    The promise must still be honored, because the leader may be alive behind a broken connection and serving reads (trap 39).
    """
    if state.may_campaign:
        turn_ms = _rank_without(state, state.leader) * _stagger_ms(state)
        state.deadline_ms = min(state.deadline_ms, max(now_ms, lease.promised_until_ms(state)) + turn_ms)


def _stagger_ms(state: State) -> float:
    """Return the delay between the campaigns of successive ranks.

    A candidate's vote request arrives one and a half round trips after its pre-vote left, and voters detect a failure up to
    half a round trip apart. Ranks do not depend on measurements. Each voter uses its longest round trip, because that varies
    least between voters, and includes the one to every earlier candidate.
    """
    round_trips_ms = [state.liveness.round_trip_ms(voter) for voter in state.voters if voter != state.replica]
    return state.config.stagger_ms + min(2 * max(round_trips_ms, default=0.0), state.config.election_timeout_ms_min)


def _rank_without(state: State, lost: ReplicaId | None) -> int:
    """Return this replica's campaign rank, excluding the lost leader.

    A non-voter comes last. A replica that is behind also waits until the others have retried a rejected campaign.
    """
    candidates = [voter for voter in state.voters if voter != lost]
    if state.replica not in candidates:
        return len(candidates)
    rank = rank_of(state.replica, candidates, state.shard, state.term)
    return rank + 2 * len(state.voters) + 1 if is_behind(state) else rank


def is_behind(state: State) -> bool:
    """Whether this replica could not serve documents as leader yet, because of an apply backlog or missing code."""
    return state.stalled or state.commit_index - state.last_applied > BEHIND_ENTRIES


def _waits_for_promise(state: State, now_ms: float) -> bool:
    """Whether a leader may still rely on this voter's promise. If so, move the deadline past the promise's expiry."""
    until_ms = lease.promised_until_ms(state)
    if now_ms >= until_ms:
        return False
    state.deadline_ms = until_ms + state.random.random() * _stagger_ms(state)
    return True


def _stand(state: State, now_ms: float) -> None:
    """Follow this term's leader if there is one. Otherwise campaign if the election can be won, or keep waiting.

    The leader must be looked up in heartbeats, because a quiesced leader sends no Raft messages. With leases enabled, this node
    would also renew its promise to that leader with every heartbeat, so no campaign could ever start.
    """
    leader = _listed_leader(state, now_ms)
    if leader is not None:
        _follow_listed(state, leader, now_ms)
    elif could_win(state, now_ms):
        _pre_campaign(state, now_ms)
    elif state.role is Role.FOLLOWER:
        if state.leader is not None:
            _lose_leader(state, now_ms)  # the leader is silent, and only a leaderless follower can quiesce until that changes
        roles.arm_election(state, now_ms)
    else:
        roles.become_follower(state, state.term, None, now_ms)


def _listed_leader(state: State, now_ms: float) -> ReplicaId | None:
    """Return the peer whose heartbeats list it as this term's leader, unless it has been reported lost since."""
    for peer in state.peers:
        heard_ms = state.liveness.leader_heard_ms(peer, state.term)
        if now_ms - heard_ms < state.config.election_timeout_ms_min and (peer != state.lost_leader or heard_ms > state.lost_ms):
            return peer
    return None


def _follow_listed(state: State, leader: ReplicaId, now_ms: float) -> None:
    """Follow a leader that is known only from its node's heartbeats, not from a Raft message in this term."""
    roles.become_follower(state, state.term, leader, now_ms)
    state.leader_listed = True


def _pre_campaign(state: State, now_ms: float) -> None:
    if _waits_for_promise(state, now_ms):
        return
    if state.disk_hangs(now_ms):
        # The replica could not persist its own vote, and a higher term would only disrupt other candidates (trap 21).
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
    """Campaign at the leader's request. There is no pre-vote, and voters ignore leader stickiness (thesis 4.2.3)."""
    state.lost_leader = None
    _campaign(state, now_ms, transfer=True)


def _campaign(state: State, now_ms: float, *, transfer: bool = False) -> None:
    if not transfer and now_ms < lease.promised_until_ms(state):
        _give_up(state, now_ms)  # the leader returned during the pre-vote
        return
    roles.become_candidate(state, now_ms, transfer=transfer)
    request = RequestVote(state.term, state.log.last_index, state.log.last_term, pre=False, transfer=transfer)
    for voter in state.voters:
        if voter != state.replica:
            state.send_after_persist(voter, request)


# Votes


def on_vote_request(state: State, sender: ReplicaId, request: RequestVote, now_ms: float) -> None:
    """Handle a vote request in any role, granting at most one vote per term to a log that is at least as up to date.

    While the leader is in contact, reject the request unless it belongs to a leadership transfer.
    """
    if request.pre:
        _answer_pre_vote(state, sender, request, now_ms)
        return
    if not request.transfer and _refuses_to_elect(state, request, now_ms):
        state.send_now(sender, RequestVoteReply(state.term, granted=False, pre=False))
        return
    if request.term > state.term:
        roles.become_follower(state, request.term, None, now_ms)
        if request.transfer:
            state.loss = LeaderLossReason.HANDED_OVER
    granted = request.term == state.term and state.voted_for in (NOBODY, sender) and _complete(state, request)
    if granted:
        if state.voted_for != sender:
            state.save_vote(state.term, sender)
        roles.arm_election(state, now_ms)
    # A rejection also waits for the write, because it carries a term that this replica must not forget.
    state.send_after_persist(sender, RequestVoteReply(state.term, granted, pre=False))


def _answer_pre_vote(state: State, sender: ReplicaId, request: RequestVote, now_ms: float) -> None:
    sticks = _sticks_to_leader(state, now_ms)
    complete = _complete(state, request)
    granted = request.term > state.term and not sticks and complete
    # A grant echoes the candidate's term. A rejection carries the voter's term, which the candidate adopts (traps 17, 18).
    state.send_now(sender, RequestVoteReply(request.term if granted else state.term, granted, pre=True))
    if sticks:
        state.rejected_pre_vote = RejectedPreVote(sender, request, now_ms)
    elif not complete and state.role is Role.FOLLOWER and _is_needed(state, now_ms):
        _stand(state, now_ms)  # the candidate can never get this vote, so waiting for it only prolongs the outage


def _is_needed(state: State, now_ms: float) -> bool:
    """Whether a candidate may be unable to win without this replica's vote.

    A non-voter that is asked to vote must assume so, because the candidate's configuration lists it as a voter (thesis 4.2.2).
    An invited replica that knows no configuration yet has no voters to ask.
    """
    if not state.voters:
        return False
    return not state.may_campaign or _tally_without_silent(state, {state.replica: False}, now_ms) is VoteResult.LOST


def _complete(state: State, request: RequestVote) -> bool:
    """Whether the candidate's log is at least as up to date as this one (paper 5.4.1)."""
    return (request.last_term, request.last_index) >= (state.log.last_term, state.log.last_index)


# Results


def on_pre_candidate_vote(state: State, sender: ReplicaId, reply: RequestVoteReply, now_ms: float) -> None:
    if not reply.pre:
        return
    if reply.granted:
        if reply.term != state.term + 1:
            return  # a response to an earlier campaign
    elif reply.term > state.term:
        roles.become_follower(state, reply.term, None, now_ms)
        return

    state.votes[sender] = reply.granted
    verdict = _verdict(state, now_ms)
    if verdict is VoteResult.WON:
        _campaign(state, now_ms)
    elif verdict is VoteResult.LOST:
        votes = state.votes
        _give_up(state, now_ms)
        if state.lost_leader is not None:
            state.votes = votes  # a voter that has yet to detect the failure will answer again


def on_candidate_vote(state: State, sender: ReplicaId, reply: RequestVoteReply, now_ms: float) -> None:
    if reply.pre:
        if not reply.granted and reply.term > state.term:
            roles.become_follower(state, reply.term, None, now_ms)
        return
    state.votes[sender] = reply.granted
    count_votes(state, now_ms)


def on_late_vote(state: State, sender: ReplicaId, reply: RequestVoteReply, now_ms: float) -> None:
    """Handle a vote response after the campaign has ended.

    A rejection still matters if it carries a higher term. A voter that withdraws its rejection restarts the campaign.
    """
    if not reply.granted and reply.term > state.term:
        roles.become_follower(state, reply.term, None, now_ms)
    elif reply.granted and reply.pre and reply.term == state.term + 1 and state.votes.get(sender) is False:
        state.votes = NO_ENTRIES
        _stand(state, now_ms)


def count_votes(state: State, now_ms: float) -> None:
    """Become leader if a majority granted the vote, or follower if a majority is no longer possible."""
    verdict = _verdict(state, now_ms)
    if verdict is VoteResult.WON:
        roles.become_leader(state, now_ms)
    elif verdict is VoteResult.LOST:
        _give_up(state, now_ms)


def _verdict(state: State, now_ms: float) -> VoteResult:
    """Tally the votes. After a leader failure and a rejection, count voters on silent nodes as rejections too.

    Otherwise the candidate would wait for the failed leader's vote until the election timed out, because one rejection out of
    three voters does not decide the election.
    """
    verdict = vote_result(state.configuration, state.votes)
    if verdict is not VoteResult.PENDING or state.lost_leader is None or all(state.votes.values()):
        return verdict
    return _tally_without_silent(state, state.votes, now_ms)


def _tally_without_silent(state: State, votes: dict[ReplicaId, bool], now_ms: float) -> VoteResult:
    """Tally the votes, counting a voter on a silent node as a rejection unless it has voted."""
    silent = [
        voter for voter in state.voters if now_ms - state.liveness.heard_ms(voter) >= state.config.election_timeout_ms_min
    ]
    return vote_result(state.configuration, dict.fromkeys(silent, False) | votes)


def _retry_delay_ms(state: State) -> float:
    """The minimum delay before a fast retry, in which every other voter has its turn."""
    return _stagger_ms(state) * len(state.voters)


def _give_up(state: State, now_ms: float) -> None:
    roles.become_follower(state, state.term, None, now_ms)
    if state.lost_leader is not None and state.lost_retries < LOST_RETRIES_MAX:
        state.lost_retries += 1
        state.deadline_ms = min(state.deadline_ms, now_ms + _retry_delay_ms(state) * (1.0 + state.random.random()))
