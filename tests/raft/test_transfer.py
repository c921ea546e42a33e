"""Tests for leadership transfer (thesis 3.10): it is fast when it succeeds and harmless when it fails."""

from __future__ import annotations

import math

import pytest

from cluster.errors import InvalidRequest, NotLeader, Transferring, Unavailable
from cluster.ids import ReplicaId
from cluster.raft.effects import Effects, Role
from cluster.raft.events import Deadline, PeerUnreachable, SnapshotFailed, Transfer
from cluster.raft.messages import AppendEntries, TimeoutNow
from tests.raft.compaction import compacted_leader, offered
from tests.raft.network import TEST_CONFIG, led_cluster
from tests.raft.solo import Solo, accept, append, campaigning, leading, run, timeout_now, to, vote_reply, vote_request


def hand_over(solo: Solo, peer: int) -> Effects:
    return solo.step(Transfer(ReplicaId(peer)))


def told(effects: Effects, peer: int) -> list[TimeoutNow]:
    return [message for message in to(effects, peer) if isinstance(message, TimeoutNow)]


def test_successor_that_has_the_whole_log_is_told_to_campaign_at_once() -> None:
    """Thesis 3.10."""
    solo = leading()
    effects = hand_over(solo, 2)
    assert effects.refusal is None
    assert told(effects, 2) == [timeout_now(1, 1)]
    assert solo.core.transferring_to == 2
    assert solo.core.role is Role.LEADER, "it leads until somebody of a later term says otherwise"


def test_successor_that_lags_is_told_once_it_has_caught_up() -> None:
    """Thesis 3.10: the leader brings its successor up to date first."""
    solo = leading()
    solo.propose(b"a")
    solo.persist()
    assert not told(hand_over(solo, 3), 3)
    assert not told(solo.receive(2, accept(1, 2)), 2)
    assert told(solo.receive(3, accept(1, 2)), 3) == [timeout_now(1, 2)]
    assert not told(solo.receive(3, accept(1, 2)), 3), "once is enough"


def test_proposals_are_refused_while_leadership_is_handed_over() -> None:
    """Thesis 3.10; trap 40: a leader that went on appending would never see its successor catch up."""
    solo = leading()
    hand_over(solo, 2)
    effects = solo.propose(b"a")
    assert isinstance(effects.refusal, Transferring)
    assert effects.refusal.retry_after_ms > 0
    assert effects.refusal.details == {"successor": "2"}
    assert effects.ticket is None
    assert effects.persist is None
    assert solo.core.last_index == 1


def test_transfer_that_does_not_succeed_is_given_up_after_an_election_timeout() -> None:
    """Thesis 3.10; trap 40."""
    solo = leading()
    solo.propose(b"a")
    solo.persist()
    hand_over(solo, 2)
    began_ms = solo.now_ms
    while solo.core.transferring_to is not None:
        solo.acked = {(3, 1): solo.core.deadline_ms, (2, 1): solo.core.deadline_ms}
        solo.at_deadline()
    assert solo.now_ms - began_ms == TEST_CONFIG.election_timeout_ms_min
    assert solo.core.role is Role.LEADER
    assert solo.propose(b"b").ticket is not None
    assert told(solo.receive(2, accept(1, 2)), 2) == [], "an aborted transfer does not come back"


def test_successor_that_was_unreachable_is_probed_immediately() -> None:
    solo = leading()
    solo.propose(b"a")
    solo.persist()
    solo.step(PeerUnreachable(ReplicaId(3)))
    assert [type(message) for message in to(hand_over(solo, 3), 3)] == [AppendEntries]
    assert told(solo.receive(3, accept(1, 2)), 3) == [timeout_now(1, 2)]


def test_no_proposal_waits_for_the_snapshot_of_a_successor() -> None:
    solo = compacted_leader()
    assert hand_over(solo, 3).refusal is None
    offered(solo)
    assert solo.core.transferring_to is None
    assert isinstance(hand_over(solo, 3).refusal, Unavailable)
    solo.step(SnapshotFailed(ReplicaId(3)))
    assert not hand_over(solo, 3).snapshot_to, "the pause after a failure is kept"
    assert solo.propose(b"a").ticket is not None


def test_transfer_to_the_same_successor_may_be_tried_again() -> None:
    solo = leading()
    for _ in range(2):
        assert told(hand_over(solo, 2), 2) == [timeout_now(1, 1)]
        while solo.core.transferring_to is not None:
            solo.acked = {(3, 1): solo.core.deadline_ms, (2, 1): solo.core.deadline_ms}
            solo.at_deadline()
        assert solo.core.role is Role.LEADER


def test_another_transfer_is_refused_meanwhile_and_the_same_one_changes_nothing() -> None:
    solo = leading()
    hand_over(solo, 2)
    assert isinstance(hand_over(solo, 3).refusal, Transferring)
    again = hand_over(solo, 2)
    assert again.refusal is None
    assert again.send_now == []
    assert solo.core.transferring_to == 2


@pytest.mark.parametrize("peer", [1, 4, 9])
def test_leadership_is_handed_to_another_voter_only(peer: int) -> None:
    """Not to oneself, not to a learner, not to a stranger."""
    solo = leading(learners=1)
    assert isinstance(hand_over(solo, peer).refusal, InvalidRequest)
    assert solo.core.transferring_to is None
    assert solo.propose(b"a").ticket is not None


def test_only_a_leader_hands_over() -> None:
    solo = Solo()
    solo.receive(3, append(1, (0, 0)))
    refusal = hand_over(solo, 2).refusal
    assert isinstance(refusal, NotLeader)
    assert refusal.details == {"leader": "3"}


def test_successor_campaigns_without_a_pre_vote() -> None:
    """Thesis 4.2.3: no pre-vote, which everybody who hears the leader would refuse."""
    solo = Solo()
    solo.receive(2, append(1, (0, 0), run(1, 1, b"a")))
    solo.persist()
    effects = solo.receive(2, timeout_now(1, 1))
    assert solo.core.role is Role.CANDIDATE
    assert solo.core.term == 2
    assert [message for _, message in effects.send_after_persist] == [vote_request(2, (1, 1), transfer=True)] * 2
    assert effects.send_now == [], "the own vote is durable before it is asked for (trap 1)"


@pytest.mark.parametrize("message", [timeout_now(1, 0), timeout_now(1, 2), timeout_now(0, 1)])
def test_stale_timeout_now_is_refused(message: TimeoutNow) -> None:
    """Trap 38: of an earlier term, or of a log that has changed since."""
    solo = Solo()
    solo.receive(2, append(1, (0, 0), run(1, 1, b"a")))
    solo.receive(2, message)
    assert solo.core.role is Role.FOLLOWER
    assert solo.core.term == 1


def test_learner_that_is_told_to_campaign_does_not() -> None:
    solo = Solo(replica=4, learners=1)
    solo.receive(2, append(1, (0, 0), run(1, 1, b"a")))
    solo.receive(2, timeout_now(1, 1))
    assert solo.core.role is Role.FOLLOWER


def test_voters_in_contact_with_the_leader_vote_for_its_successor() -> None:
    """Thesis 4.2.3: the leader's own wish is no disruption. Without the flag the same request is refused."""
    for transfer in (False, True):
        solo = Solo()
        solo.receive(2, append(1, (0, 0), run(1, 1, b"a")))
        reply = to(solo.receive(3, vote_request(2, (1, 1), transfer=transfer)), 3)
        assert reply == [vote_reply(2 if transfer else 1, transfer)]


def test_leader_votes_for_its_successor_and_steps_down() -> None:
    solo = leading()
    hand_over(solo, 2)
    effects = solo.receive(2, vote_request(2, (1, 1), transfer=True))
    assert vote_reply(2, True) in to(effects, 2)
    assert solo.core.role is Role.FOLLOWER
    assert solo.core.transferring_to is None
    assert solo.core.deadline_ms < math.inf


def test_candidate_that_was_overtaken_ignores_timeout_now() -> None:
    solo = campaigning()
    solo.receive(2, timeout_now(1, 0))
    assert solo.core.role is Role.CANDIDATE
    assert solo.core.term == 1


@pytest.mark.parametrize("successor", [2, 3])
def test_group_is_handed_over_within_a_few_round_trips(successor: int) -> None:
    """No election timeout passes, and what was accepted before is kept."""
    cluster = led_cluster(seed=successor)
    cluster.propose(b"before")
    began_ms = cluster.now_ms
    cluster.node(1).step(Transfer(ReplicaId(successor)))
    node = cluster.node(successor)
    cluster.run_until(lambda: node.core.role is Role.LEADER)
    assert cluster.now_ms - began_ms <= 10
    cluster.propose(b"after")
    cluster.settle()
    assert [payload for _, payload in node.machine] == [b"", b"before", b"", b"after"]
    assert cluster.node(1).core.leader == successor


def test_group_continues_when_the_successor_dies_meanwhile() -> None:
    """Trap 40."""
    cluster = led_cluster(seed=4)
    cluster.crash(2)
    cluster.propose(b"missed")
    leader = cluster.node(1)
    leader.step(Transfer(ReplicaId(2)))
    cluster.run_ms(TEST_CONFIG.election_timeout_ms_min + 10)
    assert leader.core.role is Role.LEADER
    assert cluster.propose(b"again").ticket is not None
    leader.step(Deadline())
    cluster.restart(2)
    cluster.settle()


def test_successor_that_waits_for_code_declines() -> None:
    """If it led, the documents would stand still until it has the code."""
    solo = Solo(replica=3)
    solo.receive(1, append(1, (0, 0), run(1, 1, b"", b"a"), commit=2))
    solo.persist()
    solo.core.apply_stalled()
    effects = solo.receive(1, timeout_now(1, 2))
    assert to(effects, 1) == [vote_reply(1, False)]
    assert solo.core.role is Role.FOLLOWER
    solo.core.applied_to(solo.core.commit_index)
    solo.receive(1, timeout_now(1, 2))
    assert solo.core.role is Role.CANDIDATE


def test_successor_whose_links_to_a_quorum_are_blocked_declines() -> None:
    solo = Solo(replica=3, voters=5)
    solo.receive(1, append(1, (0, 0), run(1, 1, b""), commit=1))
    solo.persist()
    solo.blocked = {2, 4, 5}
    assert to(solo.receive(1, timeout_now(1, 1)), 1) == [vote_reply(1, False)]
    solo.blocked = {4, 5}
    solo.receive(1, timeout_now(1, 1))
    assert solo.core.role is Role.CANDIDATE


def test_a_voter_behind_a_blocked_link_neither_gets_leadership_nor_keeps_its_leader_in_office() -> None:
    solo = leading()
    solo.blocked = {2}
    assert isinstance(hand_over(solo, 2).refusal, Unavailable)
    assert solo.resign(acked=[2]) <= TEST_CONFIG.election_timeout_ms_min


def test_leader_resumes_soon_if_its_successor_declines() -> None:
    solo = leading()
    hand_over(solo, 2)
    solo.receive(3, vote_reply(1, False))
    assert solo.core.transferring_to == 2, "that came from somebody else"
    began_ms = solo.now_ms
    solo.receive(2, vote_reply(1, False))
    while solo.core.transferring_to is not None:
        solo.at_deadline()
    assert solo.now_ms - began_ms <= TEST_CONFIG.stagger_ms
    assert solo.core.role is Role.LEADER
    assert solo.propose(b"a").refusal is None


def test_leadership_is_not_handed_to_a_dead_node() -> None:
    """Proposals would wait for it for an election timeout."""
    solo = leading()
    solo.silent = {2}
    solo.now_ms += TEST_CONFIG.resend_timeout_ms
    assert isinstance(hand_over(solo, 2).refusal, Unavailable)
    assert solo.propose(b"a").refusal is None
