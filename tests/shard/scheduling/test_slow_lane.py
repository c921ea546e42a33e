"""Tests for the turns of expensive runs."""

import pytest

from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE
from cluster.shard.scheduling.slow_lane import ACTIVE_MS, OFFER_MS, SlowLane

BUSY, OTHER = ("game", "a"), ("chat", "lobby")


@pytest.mark.parametrize(
    ("active", "read", "least", "most"),
    [(OTHER, None, 0.3, 0.4), (OTHER, BUSY, 0.3, 0.4), (BUSY, BUSY, 0.99, 1), (None, None, 0.99, 1)],
)
def test_expensive_runs_get_a_third_of_the_time_while_others_are_active(active, read, least, most):
    lane, now_ms, runs = SlowLane(), 0.0, 0
    while now_ms < 60_000:
        now_ms = lane.due_ms("shard", now_ms) + 200
        lane.take_turn("shard")
        lane.note_expensive(now_ms, 200, read)
        runs += 1
        if active:
            lane.note_cheap(active, now_ms)
    assert least < runs * 200 / now_ms <= most


def test_the_pause_ends_when_the_others_have_left():
    lane = SlowLane()
    lane.note_expensive(0.0, 5_000.0)
    lane.note_cheap(OTHER, 100.0)
    assert lane.opens_ms == 100.0 + ACTIVE_MS


def test_claimants_take_turns_regardless_of_who_asks_first():
    lane, now_ms, served = SlowLane(), 0.0, []
    lane.note_expensive(now_ms, 100)
    while len(served) < 6:
        for claimant in "abc":
            if lane.due_ms(claimant, now_ms) <= now_ms:
                lane.take_turn(claimant)
                lane.note_expensive(now_ms, 100)
                served.append(claimant)
        now_ms += 1
    assert "".join(served) == "abcabc"


def test_a_claimant_that_no_longer_asks_loses_its_turn():
    lane = SlowLane()
    lane.due_ms("gone", 0.0)
    assert lane.due_ms("next", 0.0) == OFFER_MS
    assert lane.due_ms("next", OFFER_MS) == OFFER_MS


def test_a_command_in_flight_closes_the_lane_until_it_is_applied():
    lane = SlowLane()
    lane.reserve("a", 0.0, 100.0)
    assert lane.due_ms("b", 1.0) > 100.0
    lane.release("a")
    assert lane.due_ms("b", 2.0) == 2.0


def test_the_activity_of_others_counts_although_the_document_itself_has_run_since():
    lane = SlowLane()
    lane.note_cheap(OTHER, 100.0)
    lane.note_cheap(BUSY, 200.0)
    assert [lane.active_until_ms(each) for each in (BUSY, OTHER)] == [100.0 + ACTIVE_MS, 200.0 + ACTIVE_MS]


def test_a_deployment_does_not_count_as_a_client_of_another_space():
    lane = SlowLane()
    for now_ms, document in enumerate([BUSY, (SYSTEM_SPACE, SYSTEM_KEY), BUSY]):
        lane.note_cheap(document, now_ms)
    assert lane.space_changed_ms < 0

    lane.note_cheap(OTHER, 5.0)
    assert lane.space_changed_ms == 5.0
