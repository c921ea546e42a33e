"""Tests that the watchdog counts CPU time, credits metered steps, and recognizes a blocked process."""

import pytest

from cluster.documents.meter import ALLOWANCE_PER_STEP, METER, charge, charge_since
from cluster.documents.runtime import Settings
from cluster.node.watchdogs.last_resort import BLOCKED_CHECKS_MAX, Watchdog
from cluster.node.watchdogs.poison import PageMarker
from cluster.node.watchdogs.runaway_guard import STEP_MS
from tests.node.watchdogs.poison_command import COMMAND

LIMIT_MS = 10_000


class Process:
    """A process that is running one command, with a CPU clock that the test advances."""

    def __init__(self, marker):
        self.marker, self.cpu_ms = marker, 0
        self.watchdog = Watchdog(marker, LIMIT_MS, lambda: self.cpu_ms / 1000)
        marker.note(3, 7, 0, COMMAND)
        self.watchdog.check()

    def check_after(self, cpu_ms):
        self.cpu_ms += cpu_ms
        return self.watchdog.check()


@pytest.fixture
def process(tmp_path):
    marker = PageMarker(tmp_path)
    yield Process(marker)
    METER.end()
    marker.close()


def test_a_throttled_command_gets_its_full_cpu_time(process):
    assert {process.check_after(LIMIT_MS / 200) for _ in range(199)} == {None}
    assert process.check_after(LIMIT_MS / 100) == "overrun"


def test_each_command_has_its_own_limit(process):
    assert process.check_after(LIMIT_MS - 1) is None
    process.marker.note(3, 7, 1, COMMAND)
    assert [process.check_after(LIMIT_MS - 1) for _ in range(3)] == [None, None, "overrun"]


def test_the_meter_stops_a_command_that_uses_its_budget_and_allowance(process):
    steps = Settings().steps_max
    METER.begin(steps, 10)
    for _ in range(1 + ALLOWANCE_PER_STEP):
        charge_since(5, steps)
        assert process.check_after(steps * STEP_MS) is None
    METER.end()
    assert process.check_after(LIMIT_MS - 1) is None
    assert process.check_after(2) == "overrun"


def test_a_command_is_blocked_only_after_consecutive_checks_without_cpu_time(process):
    for cpu_ms, verdict in ((50, None), (0, "blocked")):
        assert {process.check_after(0) for _ in range(BLOCKED_CHECKS_MAX - 1)} == {None}
        assert process.check_after(cpu_ms) == verdict


def test_a_process_between_commands_is_left_alone(process):
    process.marker.clear()
    assert {process.check_after(cpu_ms) for cpu_ms in [0] * 2 * BLOCKED_CHECKS_MAX + [2 * LIMIT_MS]} == {None}


def test_a_command_inherits_neither_the_steps_nor_the_idle_checks_of_the_previous_one(process):
    METER.begin(10**6, 10)
    charge(500_000)
    assert {process.check_after(0) for _ in range(BLOCKED_CHECKS_MAX - 1)} == {None}
    METER.end()
    process.marker.note(3, 7, 1, COMMAND)
    assert [process.check_after(cpu_ms) for cpu_ms in (0, 0, LIMIT_MS + 1)] == [None, None, "overrun"]


def test_a_paused_command_keeps_its_time_and_its_steps_but_not_its_idle_checks(process):
    METER.begin(10**6, 10)
    charge(500_000)
    process.cpu_ms += LIMIT_MS
    restore = process.watchdog.set_aside()
    METER.end()
    assert process.check_after(3 * LIMIT_MS) is None, "the time of other work does not count"
    assert {process.check_after(0) for _ in range(BLOCKED_CHECKS_MAX - 1)} == {None}

    restore()
    assert [process.check_after(cpu_ms) for cpu_ms in (0, 500_000 * STEP_MS - 1, 2)] == [None, None, "overrun"]


def test_a_command_that_pauses_before_its_first_check_is_not_charged_for_the_previous_one(process):
    process.cpu_ms += LIMIT_MS
    process.marker.note(3, 7, 1, COMMAND)
    process.watchdog.set_aside()()
    assert [process.check_after(cpu_ms) for cpu_ms in (LIMIT_MS - 1, 2)] == [None, "overrun"]
