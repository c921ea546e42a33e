"""Tests of when a node replaces its connections to a peer."""

from itertools import pairwise

from cluster.node.core.peers.redials import Redials, Remedy

TIMEOUT_MS = 1_000


def times_of(remedy, failing, answered, round_trip_ms=0):
    redials = Redials(TIMEOUT_MS)
    return [
        now_ms
        for now_ms in range(0, 40_000, 100)
        if redials.step(failing=failing(now_ms), answered=answered(now_ms), round_trip_ms=round_trip_ms, now_ms=now_ms)
        is remedy
    ]


def test_a_peer_that_does_not_answer_keeps_its_connections():
    assert times_of(Remedy.REDIAL, lambda _: True, lambda _: False) == []
    assert times_of(Remedy.PROBE, lambda _: True, lambda _: False) == list(range(0, 40_000, TIMEOUT_MS))


def test_a_peer_that_answers_the_probe_just_before_its_heartbeats_resume_keeps_its_connections():
    assert times_of(Remedy.REDIAL, lambda now_ms: now_ms < 5_200, lambda now_ms: now_ms >= 5_000) == []


def test_redials_that_do_not_help_become_rare():
    times = times_of(Remedy.REDIAL, lambda _: True, lambda _: True)
    assert times[0] < TIMEOUT_MS / 2
    assert [(later - earlier) // TIMEOUT_MS for earlier, later in pairwise(times)] == [2, 4, 8, 8, 8]


def test_a_redial_follows_the_answer_by_a_grace_period_and_a_round_trip_and_each_needs_a_probe_of_its_own():
    always = (lambda _: True, lambda _: True)
    assert times_of(Remedy.PROBE, *always, round_trip_ms=50)[:2] == [0, 2_400]
    assert times_of(Remedy.REDIAL, *always, round_trip_ms=50)[:2] == [400, 2_800]


def test_the_answer_to_a_probe_is_void_once_the_connections_have_worked_again():
    interrupted = (lambda now_ms: now_ms != 200, lambda _: True)
    assert times_of(Remedy.PROBE, *interrupted)[:2] == [0, 300]
    assert times_of(Remedy.REDIAL, *interrupted)[0] == 700


def test_a_node_that_was_paused_since_its_last_redial_probes_again_first():
    redials = Redials(TIMEOUT_MS)
    remedies = [redials.step(failing=True, answered=True, round_trip_ms=0, now_ms=now_ms) for now_ms in (0, 1, 500, 60_000)]
    assert remedies == [Remedy.PROBE, Remedy.WAIT, Remedy.REDIAL, Remedy.PROBE]
