"""Tests for the threads that repeat long calls, with plain functions in place of guests."""

import threading
import weakref
from types import SimpleNamespace

import pytest

from cluster.documents.fibers import FIBERS
from cluster.documents.paused_work import PAUSED_WORK
from cluster.documents.wasm.guest import CallOutcome, read_nothing
from cluster.documents.wasm.long_calls import LONG_CALLS, repeat_here
from cluster.node.watchdogs import wasm_threads
from cluster.node.watchdogs.wasm_threads import WasmThreads
from tests.documents.pauses import paused, pausing
from tests.listening import TIMEOUT_S


class Cancelled(Exception):
    pass


@pytest.fixture
def pool(monkeypatch):
    """A started pool of one thread. pause: what a caller does while it waits."""
    monkeypatch.setattr(wasm_threads, "THREADS_MAX", 1)
    pool = SimpleNamespace(pause=lambda: None)
    threads = WasmThreads(lambda: pool.pause())
    threads.start()
    yield pool
    threads.stop()
    assert LONG_CALLS.repeat is repeat_here


def name_thread(read):
    return CallOutcome(threading.current_thread().name.encode())


def test_a_call_runs_in_another_thread_and_later_threads_get_the_usual_stack(pool):
    assert LONG_CALLS.repeat(name_thread, read_nothing) == CallOutcome(b"wasm")
    assert threading.stack_size() == 0


def test_the_error_of_a_call_reaches_its_caller_and_the_thread_serves_the_next(pool):
    def fail(read):
        raise MemoryError("no slot is free")

    with pytest.raises(MemoryError, match="no slot is free"):
        LONG_CALLS.repeat(fail, read_nothing)
    assert LONG_CALLS.repeat(name_thread, read_nothing) == CallOutcome(b"wasm")


def test_a_call_that_is_cancelled_while_it_waits_for_a_thread_never_runs(pool):
    began = threading.Event()
    released = threading.Event()
    ran = []

    def occupy(read):
        began.set()
        released.wait(TIMEOUT_S)

    def cancel():
        began.wait(TIMEOUT_S)
        raise Cancelled

    pool.pause = cancel
    for call in (occupy, ran.append):
        with pytest.raises(Cancelled):
            LONG_CALLS.repeat(call, read_nothing)
    pool.pause = lambda: None
    released.set()
    LONG_CALLS.repeat(name_thread, read_nothing)
    assert ran == []


def test_a_run_can_be_finished_while_all_threads_wait_for_other_fibers(pool):
    began = threading.Event()
    pauses = iter(range(100))

    def occupy(read):
        began.set()
        return CallOutcome(read("field", "key")[0])

    def pause():
        assert next(pauses, None) is not None, "the run waits for a fiber that stands still"
        FIBERS.pause()

    def read_later(field, key):
        FIBERS.pause()
        return b"value", 0

    pool.pause = pause
    with pausing(lambda: False):
        first = paused(LONG_CALLS.repeat, occupy, read_later)
        assert began.wait(TIMEOUT_S)
        second = paused(LONG_CALLS.repeat, name_thread, read_nothing)
        assert not FIBERS.resume(second, 3), "it waits for the thread as long as the first gets time slices too"
        with PAUSED_WORK.finishing():
            assert FIBERS.resume(second, 100)
            assert second.outcome() == CallOutcome(threading.current_thread().name.encode())
            pool.pause = FIBERS.pause
            while not FIBERS.resume(first):
                pass
        assert first.outcome() == CallOutcome(b"value")


def test_an_idle_thread_keeps_no_program_alive(pool):
    freed = threading.Event()

    def program(read):
        return CallOutcome()

    weakref.finalize(program, freed.set)
    LONG_CALLS.repeat(program, read_nothing)
    del program
    assert freed.wait(TIMEOUT_S)


def test_a_fiber_is_charged_for_the_cpu_time_of_its_call(pool, monkeypatch):
    charged = []
    monkeypatch.setattr(wasm_threads, "time", SimpleNamespace(thread_time=iter([5, 7]).__next__, monotonic=lambda: 0))
    monkeypatch.setattr(type(FIBERS), "charge_thread", lambda _, took_ms: charged.append(took_ms))
    LONG_CALLS.repeat(name_thread, read_nothing)
    assert charged == [2_000]
