"""Tests that Raft's pacing, windows and timeouts follow the measured round trips."""

from __future__ import annotations

import math
from dataclasses import replace

import pytest

from cluster.raft.effects import Role
from cluster.raft.events import ChangeConfiguration, Deadline, LeaderLost, PeerAcked, Read
from cluster.raft.log import size_of
from cluster.raft.pacing import GAP_MS_MIN, GAPS_MAX
from cluster.raft.replication import THIN_BYTES_PER_MS
from tests.raft.network import TEST_CONFIG
from tests.raft.solo import Solo, accept, append, appends, leading, to, vote_reply, vote_request


def far_leader(near_ms=64.0, far_ms=140.0, **settings):
    solo = leading(config=replace(TEST_CONFIG, **settings))
    solo.round_trips_ms = {2: near_ms, 3: far_ms}
    return solo


def write(solo, took_ms):
    solo.propose(b"x")
    solo.persist()
    solo.now_ms += took_ms
    solo.receive(2, accept(1, solo.core.last_index))


def read(solo, took_ms):
    sent_ms = solo.now_ms
    solo.step(Read(1, by_lease=False))
    solo.now_ms += took_ms
    assert solo.step(PeerAcked(2, 1, sent_ms)).reads_ready


@pytest.mark.parametrize(
    ("round_trip_ms", "took_ms", "gap_ms"),
    [
        (0, 2, math.inf),
        (0.9, 1, math.inf),
        (1, 1, math.inf),
        (4, 4, 1),
        (64, 64, 64 / GAPS_MAX),
        (64, 74, 10),
        (64, 128, math.inf),
    ],
)
def test_a_request_follows_after_the_local_time_of_the_last_unless_that_exceeds_the_round_trip(round_trip_ms, took_ms, gap_ms):
    solo = far_leader(round_trip_ms)
    write(solo, took_ms)
    read(solo, took_ms)
    assert solo.core.next_proposal_ms == solo.core.next_read_ms == math.inf, "nothing is in flight"
    solo.propose(b"x")
    solo.step(Read(2, by_lease=False))
    assert solo.core.next_proposal_ms == solo.core.next_read_ms == solo.now_ms + gap_ms


@pytest.mark.parametrize("last_known_ms", [0, 20])
@pytest.mark.parametrize(("silent", "gap_ms"), [({3}, 10), ({2, 3}, math.inf)])
def test_the_round_trip_to_a_silent_voter_does_not_set_the_pace(last_known_ms, silent, gap_ms):
    solo = far_leader(64, last_known_ms)
    write(solo, 74)
    read(solo, 74)
    solo.silent = silent
    solo.propose(b"x")
    solo.step(Read(2, by_lease=False))
    assert solo.core.next_proposal_ms == solo.core.next_read_ms == solo.now_ms + gap_ms


@pytest.mark.parametrize(("late_ms", "gap_ms"), [(0, 10), (1, math.inf)])
def test_a_voter_is_silent_after_more_than_an_election_timeout(late_ms, gap_ms):
    solo = far_leader(64, 64)
    write(solo, 74)
    solo.heard_ms = lambda peer: solo.now_ms - TEST_CONFIG.election_timeout_ms_min - late_ms
    solo.propose(b"x")
    assert solo.core.next_proposal_ms == solo.now_ms + gap_ms


def test_a_leader_without_responses_stops_overlapping_after_two_round_trips():
    solo = far_leader()
    began_ms = solo.now_ms
    solo.propose(b"x")
    while solo.core.next_proposal_ms < began_ms + 1_000:
        solo.now_ms = solo.core.next_proposal_ms
        solo.propose(b"x")
    assert solo.core.next_proposal_ms == math.inf
    assert 2 * 64 <= solo.now_ms - began_ms < 3 * 64
    assert solo.core.last_index < 2 * GAPS_MAX


def test_an_owner_that_follows_the_pace_is_never_rejected():
    solo = far_leader(uncommitted_bytes_max=100, reads_pending_max=2)
    for payload, has_room in ((b"small", True), (b"large" * 100, False)):
        assert solo.propose(payload).ticket is not None
        assert not solo.step(Read(len(payload), by_lease=False)).reads_refused
        assert (solo.core.next_proposal_ms < math.inf) == (solo.core.next_read_ms < math.inf) == has_room


@pytest.mark.parametrize(("excess", "has_room"), [(1, True), (0, False)])
def test_the_pace_stops_exactly_where_a_proposal_would_be_rejected(excess, has_room):
    solo = far_leader(uncommitted_bytes_max=size_of([b"x"]) + excess)
    solo.propose(b"x")
    assert (solo.core.next_proposal_ms < math.inf) == has_room
    assert (solo.propose(b"x").refusal is None) == has_room


@pytest.mark.parametrize(("lag", "is_promoted"), [(13, True), (14, False)])
def test_a_distant_learner_may_lag_by_what_is_in_transit(lag, is_promoted):
    solo = leading(learners=1, config=replace(TEST_CONFIG, promotion_lag_entries=3))
    solo.round_trips_ms = {4: 10 * GAP_MS_MIN}
    solo.propose(*[b"x"] * lag)
    assert (solo.step(ChangeConfiguration((1, 2, 3, 4))).refusal is None) == is_promoted


@pytest.mark.parametrize(("round_trip_ms", "is_probed"), [(GAP_MS_MIN, True), (300, False)])
def test_an_acknowledgement_leaves_time_in_transit_for_the_next_append(round_trip_ms, is_probed):
    solo = far_leader(round_trip_ms, 0)
    for index in (2, 3):
        solo.propose(b"x")
        solo.receive(3, accept(1, index))
    solo.receive(2, accept(1, 2))
    solo.now_ms += TEST_CONFIG.resend_timeout_ms
    solo.acked = {(2, 1): solo.now_ms, (3, 1): solo.now_ms}
    assert bool(to(solo.step(Deadline()), 2)) == is_probed


def test_the_window_of_each_follower_covers_its_round_trip():
    solo = far_leader(10, 20, window_appends=2)
    sent = [solo.propose(b"x") for _ in range(30)]
    assert [sum(len(appends(effects, peer)) for effects in sent) for peer in (2, 3)] == [12, 22]


@pytest.mark.parametrize("size", [1, 50_000])
def test_a_follower_is_probed_only_after_the_time_in_transit(size):
    solo = far_leader(far_ms=300, append_bytes_max=size, window_bytes_max=2 * size)
    began_ms = solo.now_ms
    solo.propose(b"x" * size)
    solo.persist()
    while True:
        solo.acked = {(2, 1): solo.now_ms, (3, 1): solo.now_ms}
        solo.receive(2, accept(1, 2))
        if appends(solo.at_deadline(), 3):
            break
    expected_ms = TEST_CONFIG.resend_timeout_ms + 300 + size / THIN_BYTES_PER_MS
    assert solo.now_ms - began_ms == pytest.approx(expected_ms, abs=1)


@pytest.mark.parametrize("round_trip_ms", [0, 140])
def test_ranks_are_two_round_trips_further_apart(round_trip_ms):
    delays_ms = []
    for replica in (1, 3, 4, 5):
        solo = Solo(replica=replica, voters=5, term=1)
        solo.round_trips_ms = {2: round_trip_ms / 2, 1 if replica > 1 else 3: round_trip_ms}
        solo.receive(2, append(1, (0, 0)))
        solo.step(LeaderLost())
        delays_ms.append(0 if solo.core.role is Role.PRE_CANDIDATE else solo.core.deadline_ms - solo.now_ms)
    assert sorted(delays_ms) == [rank * (TEST_CONFIG.stagger_ms + 2 * round_trip_ms) for rank in range(4)]


def test_a_replica_that_knows_no_voters_rejects_a_shorter_log_without_campaigning():
    solo = Solo(replica=4, voters=0, term=1, log=[1, 1])
    assert to(solo.receive(2, vote_request(2, (1, 1), pre=True)), 2) == [vote_reply(1, False, pre=True)]
    assert solo.core.role is Role.FOLLOWER
