"""A pytest plugin that makes a test that times out fail alone.

pytest-timeout still decides how much time a test has. This plugin replaces its timer, which can end the whole run with an
INTERNALERROR: its signal handler also raises while pytest builds a report, and pytest cannot format the traceback of an
exception raised at an instruction without a line number, such as the end of some loop bodies in Python 3.11. That timer also
fires only once, so a test hangs for good if an event loop swallows the exception.

There are two stages:

1. SIGALRM raises an exception in the test or its fixtures, and again at intervals until they return.
2. If they do not, because they hang in C or catch every exception, a watchdog thread prints all stacks and exits the process.
   `workers.py` then continues in a new worker. A run without workers ends there.
"""

from __future__ import annotations

import faulthandler
import gc
import os
import signal
import sys
import threading
import traceback
import warnings
from collections.abc import Generator
from types import FrameType

import pytest
from _pytest.outcomes import OutcomeException
from pytest_timeout import Settings, is_debugging

from tests.harness import orphans

INTERVAL_MAX_S = 15.0
"""The time that an interrupted test has for its `finally` blocks before the next interrupt."""
INTERRUPTS = 5
"""How many interrupts precede the watchdog."""
PHASES = {"pytest_runtest_setup", "pytest_runtest_call", "pytest_runtest_teardown"}

_STDERR = pytest.StashKey[int]()


class Interrupt(OutcomeException):
    """An exception that unwinds a test that has timed out.

    pytest still runs the remaining finalizers after this kind of exception, and Hypothesis does not try to shrink it.
    """


class Timer:
    """The timer of one test."""

    def __init__(self, settings: Settings, stderr: int) -> None:
        self.running = False
        self.expired = False
        self._settings = settings
        self._stderr = stderr
        self._unreported = ""

    def start(self) -> None:
        """Give the test its full timeout, from now."""
        timeout = self._settings.timeout
        interval = min(timeout, INTERVAL_MAX_S)
        self.running = True
        signal.signal(signal.SIGALRM, self._interrupt)
        signal.setitimer(signal.ITIMER_REAL, timeout, interval)
        if not self._debugging():
            faulthandler.dump_traceback_later(timeout + INTERRUPTS * interval, exit=True, file=self._stderr)

    def stop(self) -> None:
        self.running = False
        signal.setitimer(signal.ITIMER_REAL, 0)
        faulthandler.cancel_dump_traceback_later()

    def take_report(self) -> str:
        """The stacks at the first interrupt since the last call, or an empty string."""
        report, self._unreported = self._unreported, ""
        return report

    def _debugging(self) -> bool:
        return not self._settings.disable_debugger_detection and is_debugging()

    def _interrupt(self, _signal: int, frame: FrameType | None) -> None:
        if self._debugging():
            self.stop()
        elif frames := _frames_of_test(frame):
            self.expired = True
            message = f"Timeout: still running after {self._settings.timeout:g} s"
            self._unreported = self._unreported or "\n".join([message, _format(frames), *_other_threads()])
            raise Interrupt(message, pytrace=False)


def _frames_of_test(frame: FrameType | None) -> list[FrameType]:
    """The frames of the running test or fixture, outermost first. Empty while pytest does its own work."""
    frames = []
    while frame is not None:
        if frame.f_code.co_name in PHASES and frame.f_globals["__name__"] == "_pytest.runner":
            return frames[::-1]
        frames.append(frame)
        frame = frame.f_back
    return []


def _format(frames: list[FrameType]) -> str:
    own = [frame for frame in frames if not frame.f_globals.get("__name__", "").startswith(("_pytest.", "pluggy."))]
    return "".join(
        traceback.StackSummary.extract((frame, frame.f_lineno or frame.f_code.co_firstlineno) for frame in own).format()
    )


def _other_threads() -> list[str]:
    frames = sys._current_frames()
    others = [thread for thread in threading.enumerate() if thread.ident in frames and thread is not threading.current_thread()]
    return [f"Thread {thread.name}:\n{''.join(traceback.format_stack(frames[thread.ident]))}" for thread in others]


_TIMER = pytest.StashKey[Timer]()


def pytest_configure(config: pytest.Config) -> None:
    # During a test, the descriptor of stderr points to pytest's capture file, which is lost when the watchdog exits.
    stderr = config.stash[_STDERR] = os.dup(sys.__stderr__.fileno())
    config.add_cleanup(lambda: os.close(stderr))


def pytest_timeout_set_timer(item: pytest.Item, settings: Settings) -> bool:
    item.stash[_TIMER] = Timer(settings, item.config.stash[_STDERR])
    item.stash[_TIMER].start()
    return True


def pytest_timeout_cancel_timer(item: pytest.Item) -> bool:
    if timer := item.stash.get(_TIMER, None):
        timer.stop()
    return True


def pytest_enter_pdb() -> None:
    signal.setitimer(signal.ITIMER_REAL, 0)


def _fail_on_timeout(item: pytest.Item) -> Generator[None, None, None]:
    """Wrap one phase of a test, and fail it if it was interrupted, whatever became of the exception."""
    timer = item.stash.get(_TIMER, None)
    if timer is None:
        return (yield)
    try:
        yield
    except Interrupt as interrupt:
        # A shared fixture that timed out raises the same exception in every later test that uses it.
        report = timer.take_report() or f"{interrupt.msg}, in a fixture that an earlier test set up"
    except (Exception, OutcomeException, BaseExceptionGroup):
        if not (report := timer.take_report()):
            raise
    else:
        report = timer.take_report()
    if report:
        pytest.fail(report, pytrace=False)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None, None, None]:
    yield from _fail_on_timeout(item)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    try:
        yield from _fail_on_timeout(item)
    finally:
        if (timer := item.stash.get(_TIMER, None)) and timer.expired:
            orphans.kill_started_by_test(item)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, None, None]:
    timer = item.stash.get(_TIMER, None)
    if timer and not timer.running:
        timer.start()  # pytest-timeout stops the timer when a test fails, but its fixtures can still hang
    try:
        yield from _fail_on_timeout(item)
    finally:
        if timer and timer.expired:
            # Otherwise the sockets and processes that the test abandoned raise a ResourceWarning in a later test.
            with warnings.catch_warnings(action="ignore"):
                gc.collect()
