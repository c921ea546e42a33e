"""Tests that shard time never goes backward or stops, whatever the wall clocks do."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.shard.slewed_clock import SLEWED, SlewedClock

NOON_MS = 1_700_000_000_000
HOUR_MS = 3_600_000


def test_the_clock_equals_the_wall_clock_unless_that_is_behind() -> None:
    clock = SlewedClock(NOON_MS, 0.0)
    assert clock.keep(1_000.0, NOON_MS + 1_000) == NOON_MS + 1_000
    assert clock.keep(2_000.0, NOON_MS + 9_000) == NOON_MS + 9_000


def test_the_clock_converges_within_a_day_on_a_wall_clock_set_back_by_two_hours() -> None:
    clock = SlewedClock(NOON_MS + 2 * HOUR_MS, 0.0)
    ahead = [clock.keep(hour * HOUR_MS, NOON_MS + hour * HOUR_MS) - NOON_MS - hour * HOUR_MS for hour in range(25)]
    assert ahead == sorted(ahead, reverse=True)
    assert ahead[10] == pytest.approx(HOUR_MS, abs=1)
    assert ahead[20:] == pytest.approx([0] * 5, abs=1)


def test_fractions_of_milliseconds_are_not_lost_by_reading_often() -> None:
    clock = SlewedClock(NOON_MS, 0.0)
    for tick in range(1, 10_001):
        clock.keep(tick / 10, 0)
    assert clock.last_ms == pytest.approx(NOON_MS + 1_000 * SLEWED, abs=1)


def test_an_out_of_order_turn_does_not_move_the_clock_back() -> None:
    clock = SlewedClock(NOON_MS, 0.0)
    at_ms = clock.keep(1_000.0, 0)
    assert clock.keep(500.0, 0) == at_ms
    assert clock.read(1_000.0, 0) == at_ms


def test_an_operator_can_speed_up_the_correction_and_the_clock_never_goes_back() -> None:
    clock = SlewedClock(NOON_MS + 2 * HOUR_MS, 0.0)
    before = clock.read(HOUR_MS, NOON_MS + HOUR_MS)
    clock.slow_down(0.5, HOUR_MS)
    read = [clock.keep(hour * HOUR_MS, NOON_MS + hour * HOUR_MS) for hour in range(1, 7)]
    assert read[0] == before
    assert read == sorted(read)
    assert [time_ms - NOON_MS for time_ms in read[3:]] == pytest.approx([4.4 * HOUR_MS, 5 * HOUR_MS, 6 * HOUR_MS], abs=1)
    assert clock.speed == SLEWED, "the next time is not that of the operator"


@given(st.lists(st.tuples(st.integers(1, HOUR_MS), st.integers(-2 * HOUR_MS, 2 * HOUR_MS), st.booleans()), max_size=30))
def test_the_clock_advances_at_least_at_the_slewed_rate(steps: list[tuple[int, int, bool]]) -> None:
    """Each step: how long it takes, how far the wall clock is ahead after it, and whether an entry has that time too."""
    clock, now_ms = SlewedClock(NOON_MS, 0.0), 0.0
    for takes_ms, ahead_ms, entry in steps:
        before_ms = clock.last_ms
        due_ms = clock.last_ms + 1_000
        reaches_ms = clock.reaches_ms(due_ms)
        now_ms += takes_ms
        wall_ms = NOON_MS + int(now_ms) + ahead_ms
        if entry:
            clock.raise_to(wall_ms, now_ms)
        after_ms = clock.keep(now_ms, wall_ms)
        assert after_ms >= max(wall_ms, before_ms + int(SLEWED * takes_ms) - 1)
        assert now_ms < reaches_ms + 1 or after_ms >= due_ms, "what is due by then rings"
