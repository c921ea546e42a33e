"""Tests that the two survivors of a killed leader elect a replica that can serve, whichever detects the failure first."""

from __future__ import annotations

import math

import pytest

from cluster.ids import LogIndex, ReplicaId, Term
from cluster.raft.effects import Role
from cluster.raft.election import BEHIND_ENTRIES, rank_of
from cluster.raft.events import Deadline, LeaderLost
from tests.raft.network import TEST_CONFIG
from tests.raft.node import SHARD
from tests.raft.solo import Solo, append, following, run, to, vote_reply, vote_request

LEADER = 2
SURVIVORS = [ReplicaId(1), ReplicaId(3)]
FIRST, SECOND = sorted(SURVIVORS, key=lambda replica: rank_of(replica, SURVIVORS, SHARD, Term(1)))
ROLES = {"neither": None, "first": FIRST, "second": SECOND}
ENTRIES = BEHIND_ENTRIES + 1


def survivor(replica, *, backlog, longer_log):
    """Return a follower that has just heard from its leader, and whose leftover election timer is about to expire."""
    solo = Solo(replica=replica, log=[1] * ENTRIES, term=1)
    solo.receive(LEADER, append(1, (ENTRIES, 1), commit=ENTRIES))
    if not backlog:
        solo.core.applied_to(LogIndex(ENTRIES))
    solo.now_ms = solo.core.deadline_ms - 7
    solo.receive(LEADER, append(1, (ENTRIES, 1), *[run(ENTRIES + 1, 1, b"a")] * longer_log, commit=ENTRIES))
    solo.persist()
    solo.silent = {LEADER}
    return solo


def deliver(solos, sender, effects):
    """Deliver a step's messages and all responses, over a network and disks without latency."""
    (receiver,) = solos.keys() - {sender}
    for message in to(effects, receiver):
        deliver(solos, receiver, solos[receiver].receive(sender, message))
    if effects.persist is not None:
        deliver(solos, sender, solos[sender].persist())


def elect(solos, detected_ms):
    """Return the new leader, and the milliseconds from the kill until its election."""
    for elapsed_ms in range(int(TEST_CONFIG.election_timeout_ms_max)):
        for replica, solo in solos.items():
            if detected_ms[replica] == elapsed_ms:
                deliver(solos, replica, solo.step(LeaderLost()))
            elif solo.core.deadline_ms <= solo.now_ms + 1e-6:
                solo.now_ms = max(solo.now_ms, solo.core.deadline_ms)
                deliver(solos, replica, solo.step(Deadline()))
        for replica, solo in solos.items():
            if solo.core.role is Role.LEADER:
                return replica, elapsed_ms
            solo.now_ms += 1
    return None, math.inf


@pytest.mark.parametrize("longer_log", ROLES)
@pytest.mark.parametrize("backlog", ROLES)
@pytest.mark.parametrize("detected_ms", [(0, 0), (0, 5), (5, 0), (0, 70), (70, 0)], ids=str)
def test_the_best_survivor_is_elected_once_both_have_detected_the_failure(detected_ms, backlog, longer_log):
    solos = {each: survivor(each, backlog=each == ROLES[backlog], longer_log=each == ROLES[longer_log]) for each in SURVIVORS}
    detected = dict(zip((FIRST, SECOND), detected_ms, strict=True))
    leader, elapsed_ms = elect(solos, detected)
    if ROLES[longer_log]:
        assert leader == ROLES[longer_log]
    else:
        assert leader != ROLES[backlog]
    second_campaigns_ms = detected[SECOND] + TEST_CONFIG.stagger_ms if backlog == "first" else 0
    assert elapsed_ms <= max(*detected_ms, second_campaigns_ms)


def test_a_voter_does_not_answer_again_once_the_candidate_has_had_time_to_retry():
    solo = following(replica=FIRST)
    solo.receive(SECOND, vote_request(2, (0, 0), pre=True))
    solo.now_ms += 3 * TEST_CONFIG.stagger_ms
    assert to(solo.step(LeaderLost()), SECOND) == [vote_request(2, (0, 0), pre=True)]


def test_a_late_grant_from_a_voter_that_never_rejected_does_not_restart_the_campaign():
    """Otherwise two replicas that are cut off from a healthy leader would exchange pre-votes without a pause."""
    solo = following(voters=5)
    solo.step(LeaderLost())
    solo.stand()
    for voter in (2, 3, 4):
        solo.receive(voter, vote_reply(1, False, pre=True))
    assert not solo.receive(5, vote_reply(2, True, pre=True)).send_now
    assert solo.receive(4, vote_reply(2, True, pre=True)).send_now
