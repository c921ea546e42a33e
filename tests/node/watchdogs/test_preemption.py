"""Tests that only long work pauses, and that the watchdogs follow a run across its pauses."""

import random
import subprocess
import sys

import pytest

from cluster.documents.discarded import DISCARDED
from cluster.documents.fibers import FIBERS, Paused, pausable
from cluster.documents.meter import METER, charge, pause_point
from cluster.documents.paused_work import PAUSED_WORK
from cluster.documents.quarantine import QUARANTINE
from cluster.documents.runaways import Interrupt
from cluster.documents.sandbox.author_builtins import step
from cluster.documents.wasm.long_calls import LONG_CALLS, repeat_here
from cluster.node.watchdogs.last_resort import Watchdog
from cluster.node.watchdogs.poison import PageMarker
from cluster.node.watchdogs.preemption import (
    BURST_TICKS,
    GRACE_S,
    SLICE_S_MAX,
    SLICE_S_MIN,
    STEPS_PER_CHECK,
    TICK_MS,
    Preemption,
)
from cluster.node.watchdogs.runaway_guard import LOOK_MS, RunawayGuard
from cluster.node.watchdogs.stuck_reads import StuckReads
from tests.documents.pauses import paused
from tests.node.watchdogs.poison_command import COMMAND
from tests.seeds import seeds

MIB = 1 << 20
UNIT_US = 250
READ = ("code", "room/1", "view best")


class Process:
    """A node's watchdogs, with a CPU clock, a timer and a memory gauge that the test drives."""

    def __init__(self, folder):
        self.cpu_us, self.resident = 0, 0
        self.guard = RunawayGuard(100, 100 * MIB, 10_000, self.cpu_s, lambda: self.resident)
        self.timers = []
        self.guard.set_timer = lambda *timer: self.timers.append(timer)
        self.marker = PageMarker(folder)
        self.watchdog = Watchdog(self.marker, 1_000, self.cpu_s)
        self.reads = StuckReads(folder, self.guard, was_stuck=False)
        self.preemption = Preemption(self.guard, self.watchdog, self.marker, self.reads, self.cpu_s, self.cpu_s)

    def cpu_s(self):
        return self.cpu_us / 1e6

    def use(self, units=1, grown=0):
        for _ in range(units):
            self.cpu_us += UNIT_US
            self.resident += grown
            if self.cpu_us % (TICK_MS * 1000) == 0:
                self.preemption.on_tick(None)

    @pausable
    def command(self, units, grown=0, steps=0):
        """Run a command that has a pause point after each unit of time."""
        self.marker.note(3, 7, 0, COMMAND)
        METER.begin(10**9, 10)
        try:
            for _ in range(units):
                self.use(1, grown)
                step(steps) if steps else pause_point()
        finally:
            METER.end()
            self.marker.clear()

    def finish(self, fiber, between=lambda: None):
        """Resume a fiber until it has finished, and return the CPU time of each slice in seconds."""
        slices = []
        while fiber in FIBERS.paused:
            between()
            began_s = self.cpu_s()
            FIBERS.resume(fiber)
            slices.append(self.cpu_s() - began_s)
        fiber.outcome()
        return slices


@pytest.fixture
def process(tmp_path):
    process = Process(tmp_path)
    process.reads.attach()
    process.preemption.start()
    yield process
    process.preemption.stop()
    process.reads.close()
    process.marker.close()


def test_short_work_never_pauses(process):
    for _ in range(100):
        FIBERS.run(process.command, 7)
    assert process.cpu_us > 10 * TICK_MS * 1000, "many ticks have found a command running"
    assert not FIBERS.paused


def test_a_burst_of_short_commands_of_one_document_pauses(process):
    with pytest.raises(Paused):
        FIBERS.run(lambda: [process.command(1) for _ in range(100)])
    assert process.cpu_s() == pytest.approx(TICK_MS / 1000 + GRACE_S, abs=UNIT_US / 1e6 * 1.1)


@pytest.mark.parametrize(("units", "overlooked"), [(1, BURST_TICKS), (100, 1)])
def test_a_lone_burst_pauses_later_while_its_commands_are_short(process, units, overlooked):
    def burst():
        FIBERS.lone_burst = FIBERS.slices
        for _ in range(100):
            process.command(units)

    for _ in range(2):
        process.cpu_us = 0
        fiber = paused(burst)
        assert process.cpu_s() == pytest.approx((1 + overlooked) * TICK_MS / 1000 + GRACE_S, abs=UNIT_US / 1e6 * 1.1)
        FIBERS.cancel(fiber)


@pytest.mark.parametrize("steps", [0, STEPS_PER_CHECK + 1])
@pytest.mark.parametrize(("others", "length_s"), [(0, SLICE_S_MIN), (24, 0.003), (400, SLICE_S_MAX)])
def test_a_slice_lasts_half_as_long_as_the_other_work(process, steps, others, length_s):
    fiber = paused(process.command, 200, 0, steps)
    *slices, _ = process.finish(fiber, lambda: process.use(others))
    assert slices == pytest.approx([length_s] * len(slices), abs=UNIT_US / 1e6 * 1.1)


def test_the_guard_does_not_charge_a_run_for_the_work_between_its_slices(process):
    slices = process.finish(paused(process.command, 600), lambda: process.use(100, MIB))
    assert sum(slices) < 1_200 * UNIT_US / 1e6 < process.cpu_s(), "the node has used a time that interrupts one run"
    assert process.resident > 100 * MIB, "it has also grown by more than the limit"


@pytest.mark.parametrize(("units", "grown", "limit"), [(1_200, 0, "time"), (600, MIB, "memory")])
def test_the_guard_adds_up_the_slices_of_a_run(process, units, grown, limit):
    def between():
        process.command(0)
        process.use(12, -MIB)
        while process.preemption._ticks:  # the guard's next look falls between the slices
            process.use()

    with pytest.raises(Interrupt, match=limit):
        process.finish(paused(process.command, units, grown), between)


def test_the_last_resort_adds_up_only_the_slices_of_a_command(process):
    @pausable
    def endless():
        process.marker.note(3, 7, 0, COMMAND)
        METER.begin(10**6, 10)
        charge(25_000)  # 200 ms
        pause_point()
        own_units = 0
        while process.watchdog.check() is None and own_units < 10_000:
            own_units += 1
            process.use()
            pause_point()
        return own_units * UNIT_US / 1000

    def between():
        process.use(40)
        assert process.watchdog.check() is None

    METER.patience = 0.0
    fiber = paused(endless)
    METER.patience = 1.0
    while not FIBERS.resume(fiber):
        between()
    assert fiber.outcome() == pytest.approx(1_200, abs=1)
    assert not process.marker.active


def test_a_crash_is_blamed_on_what_is_running(process):
    seen = []

    @pausable
    def read():
        process.marker.note(3, 7, 0, COMMAND)
        for _ in range(100):
            process.use()
            pause_point()
            seen.append((process.marker.active, process.marker.running(), process.reads._running()))

    fiber = paused(QUARANTINE.run, READ, read)
    assert (process.marker.active, process.reads._running()) == (False, None)
    process.marker.note(4, 9, 1, COMMAND)
    process.reads.begin(("code", "room/2", "gate"))
    process.finish(fiber)
    assert set(seen) == {(True, (3, 7, 0), READ)}
    assert (process.marker.active, process.marker.running()) == (True, (4, 9, 1))
    assert process.reads._running() == ("code", "room/2", "gate")


def test_a_shutdown_cancels_paused_work(process):
    fiber = paused(process.command, 10**9)
    process.preemption.stop()
    assert fiber.dead
    assert (FIBERS.paused, FIBERS.enabled, process.marker.active) == ({}, False, False)


def test_a_node_takes_over_long_work_only_until_it_stops(process):
    assert process.timers == [(TICK_MS, process.preemption.on_tick)]
    assert (DISCARDED.has_room, LONG_CALLS.repeat is repeat_here) == (True, False)
    process.preemption.stop()
    assert (DISCARDED.has_room, LONG_CALLS.repeat is repeat_here) == (False, True)

    process.marker.note(3, 7, 0, COMMAND)
    FIBERS.set_aside()
    assert process.marker.active, "fibers no longer know the watchdogs"


def test_the_guard_looks_as_often_as_with_its_own_timer(process):
    looks = []
    process.guard.look = lambda frame: looks.append(process.cpu_us // 1000)
    process.use(2 * LOOK_MS * 1000 // UNIT_US)
    assert looks == [LOOK_MS // TICK_MS * TICK_MS * number for number in (1, 2)]


def test_a_slice_counts_cpu_time_and_reads_that_clock_only_when_it_can_have_ended(process):
    """The process gets half of a core."""
    reads = []

    def cpu_s():
        reads.append(process.cpu_us)
        return process.cpu_s()

    watchdogs = process.guard, process.watchdog, process.marker, process.reads
    process.preemption.stop()
    process.preemption = Preemption(*watchdogs, cpu_s, lambda: 2 * process.cpu_s())
    process.preemption.start()
    FIBERS.cancel(paused(process.command, 200))
    assert [(each - reads[0]) // UNIT_US for each in reads][:3] == [0, 4, 6]
    assert process.cpu_s() == pytest.approx(TICK_MS / 1000 + GRACE_S, abs=UNIT_US / 1e6 * 1.1)


def test_a_slice_checks_the_clock_once_in_many_steps(process):
    checks = []

    @pausable
    def work():
        METER.begin(10**9, 10)
        process.preemption.on_tick(None)
        for _ in range(16):
            step(STEPS_PER_CHECK // 4 + 1)
        METER.end()

    watchdogs = process.guard, process.watchdog, process.marker, process.reads
    process.preemption.stop()
    process.preemption = Preemption(*watchdogs, process.cpu_s, lambda: checks.append(0) or 0)
    process.preemption.start()
    FIBERS.run(work)
    assert len(checks) == 1 + 4, "the tick reads the clock too"


BUDGET = 25 * MIB


def start_large(process, size, later=0, units=200):
    """Start a run that allocates `size` bytes before any tick, and `later` in each unit. Return its fiber, if it pauses."""

    @pausable
    def work():
        METER.patience = 0.0
        process.resident += size
        process.command(units, later)
        process.resident -= size + units * later

    try:
        FIBERS.run(work)
    except Paused as pause:
        return pause.fiber
    finally:
        METER.patience = 1.0
    return None


def test_a_run_is_charged_for_the_memory_of_its_own_slices(process):
    process.use(LOOK_MS * 1000 // UNIT_US, MIB)
    process.use(LOOK_MS * 1000 // UNIT_US)
    fiber = start_large(process, 10 * MIB)
    process.resident += 50 * MIB
    FIBERS.resume(fiber)
    assert fiber.memory_bytes == 10 * MIB
    process.finish(fiber)
    assert start_large(process, 7 * MIB).memory_bytes == 7 * MIB, "it may use the memory that the first has freed"


LIMIT = 100 * MIB
BOUND = 200 * MIB


def restart(process, memory_bytes_max):
    process.preemption.stop()
    process.preemption.start(memory_bytes_max)


def test_on_a_full_node_a_large_run_pauses_only_within_the_budget(process):
    assert [bool(start_large(process, size * MIB)) for size in (26, 10, 16, 15, 1)] == [False, True, False, True, False]
    assert not PAUSED_WORK.is_full
    assert start_large(process, MIB // 2), "a small run always pauses"
    assert PAUSED_WORK.is_full


def test_runs_exceed_the_budget_while_the_node_has_room_for_another_at_its_limit(process):
    restart(process, BOUND)
    assert [bool(start_large(process, size * MIB)) for size in (88, 60, 28, 27)] == [False, True, False, True]


@pytest.mark.parametrize("seed", seeds(range(8)))
def test_runs_within_their_limit_all_end_and_keep_the_node_within_its_bound(process, seed):
    source = random.Random(seed)
    restart(process, BOUND)
    process.use(LOOK_MS * 1000 // UNIT_US, source.choice((0, 60 * MIB // 200)))
    process.use(LOOK_MS * 1000 // UNIT_US)
    peaks = []
    process.guard.look = lambda frame: peaks.append(process.resident)

    def start():
        needed = source.choice((LIMIT, source.randrange(LIMIT)))
        at_once = source.choice((0, 0, source.randrange(needed), needed))
        return start_large(process, at_once, (needed - at_once) // 400, 400)

    small = start_large(process, 0, units=2_000)
    waiting = [small]
    starts = 12
    while waiting or starts:
        if starts and (not waiting or source.random() < 0.05):
            starts -= 1
            waiting += filter(None, [start()])
            continue
        chosen = PAUSED_WORK.choose(waiting)
        assert small not in waiting[:chosen], "a small run is never passed over"
        fiber = waiting.pop(chosen)
        if not FIBERS.resume(fiber):
            waiting.append(fiber)
    assert LIMIT < max(peaks) <= BOUND


def test_only_the_largest_run_grows_once_the_others_hold_half_of_the_budget(process):
    fibers = [start_large(process, size * MIB) for size in (6, 9, 6)]
    assert PAUSED_WORK.choose(fibers) == 0
    assert start_large(process, MIB)
    assert PAUSED_WORK.choose(fibers) == 1


def test_the_largest_run_waits_for_no_other_while_the_budget_is_exceeded(process):
    seen = []

    @pausable
    def work():
        process.resident += 2 * BUDGET
        process.command(40)
        seen.append(PAUSED_WORK.stands_still)

    restart(process, 10 * BOUND)
    process.finish(paused(work))
    other = start_large(process, 0)
    fiber = paused(work)
    other.memory_bytes = BUDGET + 1
    process.finish(fiber)
    assert seen == [False, True]


REAL_TIMER = """
import sys
from pathlib import Path
from cluster.documents.fibers import FIBERS, Paused, pausable
from cluster.documents.meter import METER, pause_point
from cluster.documents.runaways import Interrupt
from cluster.node.watchdogs import last_resort, poison, preemption, runaway_guard, stuck_reads

@pausable
def endless():
    METER.begin(10, 10)
    while True:
        pause_point()

guard = runaway_guard.RunawayGuard(100, 1 << 30, 10_000)
marker = poison.PageMarker(Path(sys.argv[1]))
guard.install(marker.stack_file)
reads = stuck_reads.StuckReads(Path(sys.argv[1]), guard, was_stuck=False)
preemption.Preemption(guard, last_resort.Watchdog(marker, 10_000), marker, reads).start()
for _ in range(2):
    try:
        FIBERS.run(endless)
    except Paused as pause:
        fiber = pause.fiber
while not FIBERS.resume(fiber):
    pass
print(fiber.error.limit, len(FIBERS.paused))
guard.uninstall()
"""


def test_the_real_timer_pauses_and_interrupts_and_a_process_can_exit_with_a_paused_fiber(tmp_path):
    ended = subprocess.run(
        [sys.executable, "-c", REAL_TIMER, tmp_path], capture_output=True, text=True, timeout=60, check=False
    )
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "time 1\n", "")


def test_several_slices_run_without_a_switch(process):
    fiber = paused(process.command, 200)
    began_s = process.cpu_s()
    switches = FIBERS.slices
    assert not FIBERS.resume(fiber, 5)
    assert process.cpu_s() - began_s == pytest.approx(5 * SLICE_S_MIN, abs=5 * UNIT_US / 1e6)
    assert FIBERS.slices == switches + 1
