"""Tests that the guard interrupts document code on CPU time and memory, unless its steps account for the usage."""

import signal
import subprocess
import sys

import pytest

from cluster.documents.meter import METER, ExecutionGroup, Exhausted, charge, uncounted
from cluster.documents.runaways import Interrupt, unguarded
from cluster.node.watchdogs.runaway_guard import LOOK_MS, STEP_MS, STUCK_SIGNAL, RunawayGuard

MIB = 1 << 20


class Machine:
    """A guard of one second and 100 MiB, with a clock and a memory gauge that the test sets."""

    def __init__(self):
        self.cpu_s, self.resident = 0.0, 0
        self.guard = RunawayGuard(1_000, 100 * MIB, 10_000, lambda: self.cpu_s, lambda: self.resident)

    def use(self, seconds=0.0, mebibytes=0, *, authors=True):
        self.cpu_s += seconds
        self.resident += mebibytes * MIB
        builtins = {"@meter": METER} if authors else {}
        eval("look(frame())", {"__builtins__": builtins, "look": self.guard.look, "frame": sys._getframe})


@pytest.fixture
def machine():
    machine = Machine()
    METER.begin(1_000_000, 100)
    machine.use()
    yield machine
    METER.end()
    METER.patience = 1.0


@pytest.mark.parametrize(("used", "limit"), [({"seconds": 0.6}, "time"), ({"mebibytes": 60}, "memory")])
def test_code_is_interrupted_at_its_limit_and_cannot_continue(machine, used, limit):
    machine.use(**used)
    with pytest.raises(Interrupt) as raised:
        machine.use(**used)
    assert (raised.value.limit, METER.fault) == (limit, raised.value)
    with pytest.raises(Exhausted):
        charge(1)


def test_charged_steps_add_to_the_time(machine):
    charge(500_000)
    machine.use(500_000 * STEP_MS / 1000)
    with pytest.raises(Interrupt):
        machine.use(1.0)


def test_many_short_commands_are_not_one_long_one(machine):
    for _ in range(5):
        METER.end()
        METER.begin(1_000, 100)
        machine.use(0.9, 90)
    assert METER.fault is None


def test_the_runs_of_a_series_share_one_limit(machine, monkeypatch):
    monkeypatch.setattr(METER, "series", ExecutionGroup(steps=100_000))

    def run():
        METER.end()
        METER.begin(1_000, 100)
        machine.use(0.5)

    for _ in range(3):  # one second, and 0.8 s for the steps
        run()
    with pytest.raises(Interrupt):
        run()


def test_the_runtime_around_a_handler_and_a_patient_retry_get_more(machine):
    machine.use(1.5, authors=False)
    METER.patience = 4.0
    machine.use(2.0)
    with pytest.raises(Interrupt):
        machine.use(1.0)


@pytest.mark.parametrize("exempt", [unguarded, uncounted])
def test_what_must_finish_is_not_interrupted(machine, exempt):
    with exempt():
        machine.use(60, 1_000)
    assert METER.fault is None


def test_a_series_is_not_charged_for_the_work_during_its_pause(machine, monkeypatch):
    series = ExecutionGroup(steps=0)
    monkeypatch.setattr(METER, "series", series)
    machine.cpu_s += 0.25
    restore = machine.guard.set_aside()
    machine.cpu_s += 60
    restore()
    machine.use(0.25)
    assert series.cpu_ms == 500


def test_a_run_that_pauses_before_its_first_look_is_not_charged_for_the_previous_one(machine):
    machine.use(0.9)
    METER.end()
    METER.begin(1_000, 100)
    machine.guard.set_aside()()
    machine.use(0.9)
    assert METER.fault is None


def test_the_guard_owns_the_cpu_timer_only_while_it_is_installed(tmp_path):
    def ignore(number, frame):
        pass

    looks = []
    guard = Machine().guard
    guard.look = looks.append
    former = signal.signal(signal.SIGVTALRM, ignore)
    with (tmp_path / "stack").open("w") as stack:
        guard.install(stack.fileno())
        try:
            assert signal.getitimer(signal.ITIMER_VIRTUAL)[1] == pytest.approx(LOOK_MS / 1000)
            signal.raise_signal(signal.SIGVTALRM)
        finally:
            guard.uninstall()
            restored = signal.signal(signal.SIGVTALRM, former)
    assert looks
    assert (restored, signal.getitimer(signal.ITIMER_VIRTUAL)) == (ignore, (0, 0))


STUCK = """
import sys
from cluster.documents.meter import METER
from cluster.documents.runaways import Interrupt
from cluster.node.watchdogs.runaway_guard import RunawayGuard

guard = RunawayGuard(100, 1 << 30, 300)
guard.install(2)
guard.begin_step()
METER.begin(10, 10)
try:
    while True:
        pass
except Interrupt as interrupt:
    print(interrupt.limit, flush=True)
sum(range(10**15))
"""


@pytest.mark.slow
def test_real_timers_interrupt_a_loop_and_end_a_process_that_is_stuck_in_c():
    done = subprocess.run([sys.executable, "-c", STUCK], capture_output=True, text=True, check=False)
    assert (done.stdout, signal.Signals(-done.returncode)) == ("time\n", STUCK_SIGNAL)
    assert "line 16" in done.stderr
