"""Tests that a call which is repeated for being long has the same outcome, on this thread or on another."""

import threading
import time
from functools import partial
from types import SimpleNamespace

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.fibers import FIBERS, pausable
from cluster.documents.meter import CHECKED_PER_STEP, METER, charge_checked
from cluster.documents.runtime import Code, Settings
from cluster.documents.wasm import long_calls
from cluster.documents.wasm.engine import instance_cache
from cluster.documents.wasm.engine.pages import pages_are_known
from cluster.documents.wasm.guest import CallOutcome, read_nothing
from cluster.documents.wasm.long_calls import LONG_CALLS, repeat_here
from cluster.ids import DocumentId
from cluster.node.watchdogs.wasm_threads import THREADS_MAX, WasmThreads
from tests.documents.pauses import interleave, paused, pausing
from tests.documents.wasm.auctions import PUPPET, Auction, as_component
from tests.documents.wasm.program_bundles import BANK, PROGRAM, bundle

MORE = """
    fill: () => ({ ok: null, patch: Array.from({ length: 300 }, (_, n) => put({ owner: `user${n}@acme`, cents: n })) }),
    scan() { let sum = 0; for (let n = 0; n < 300; n++) sum += account(`user${n}@acme`).cents; return { ok: sum }; },
    label() { mootRead("labels", "x".repeat(5000)); for (let n = 0; n < 9999; n++); return { ok: 1 }; },
    spin() { for (;;); },
    poll() { for (;;) mootRead("paid", ""); },
    recurse() { const deeper = () => [deeper()]; deeper(); },
    ask:"""
MESSAGES = {name: {"result": "int | None"} for name in ("fill", "scan", "label", "spin", "poll", "recurse")}
SCRIPT = [
    *[(name, {}) for name in ("", *MESSAGES)],
    ("open", {"cents": 5}),
    ("pay", {"to": "bob@acme", "cents": 9}),
    ("look", {"field": "accounts", "key": ""}),
    ("look", {"field": "missing", "key": ""}),
]


class Bank(Auction):
    def __init__(self, program):
        self.program, self.instance, self.index = program, program.new(DocumentId("bank", "one")), 0


@pytest.fixture(scope="module")
def program():
    changes = {"messages": BANK["messages"] | MESSAGES, "fields": BANK["fields"] | {"labels": "dict[str, str]"}}
    return BundleLoader(Settings(steps_max=30_000)).load(bundle(PROGRAM.replace("\n    ask:", MORE), **changes).encode())


@pytest.fixture
def threads(monkeypatch):
    threads = WasmThreads(FIBERS.pause)
    monkeypatch.setattr(LONG_CALLS, "repeat", threads.repeat)
    yield threads
    threads.stop()
    assert not wasm_threads()


def wasm_threads():
    return [thread for thread in threading.enumerate() if thread.name == "wasm"]


def play(document, script):
    outcomes = [document.run(channel, **arguments) for channel, arguments in script]
    return [(each.code, each.answer, each.writes, each.steps, each.error) for each in outcomes], document.instance.dump()


@pytest.mark.parametrize("quick_fuel", [1, 1_000_000])
@pytest.mark.parametrize("threaded", [False, True])
def test_a_program_has_the_same_outcomes(program, threads, monkeypatch, quick_fuel, threaded):
    repeats = []
    repeat = threads.repeat if threaded else repeat_here
    monkeypatch.setattr(LONG_CALLS, "quick_fuel", quick_fuel)
    monkeypatch.setattr(LONG_CALLS, "repeat", lambda *call: repeats.append(0) or repeat(*call))
    expected = play(Bank(program), SCRIPT)
    with pausing():
        assert interleave([partial(play, Bank(program), SCRIPT) for _ in range(2)]) == [expected] * 2
    assert {each[0] for each in expected[0]} == {Code.OK, Code.BUDGET, Code.FAILED, Code.REFUSED}
    assert len(repeats) >= 8


@pytest.mark.parametrize(
    ("channel", "arguments", "attempts"),
    [("scan", {}, 1), ("look", {"field": "accounts", "key": ""}, 1), ("look", {"field": "labels", "key": "x" * 9_000}, 0)],
    ids=["many reads", "large read", "large request"],
)
def test_a_long_call_leaves_the_cached_instance_intact(program, monkeypatch, channel, arguments, attempts):
    bank = Bank(program)
    play(bank, [("", {}), ("fill", {}), ("open", {"cents": 5}), ("open", {"cents": 5})])
    callers = []
    repeats = []
    call = instance_cache._ReusableInstance.call
    monkeypatch.setattr(instance_cache._ReusableInstance, "call", lambda kept, *rest: callers.append(kept) or call(kept, *rest))
    monkeypatch.setattr(LONG_CALLS, "quick_fuel", 1_000_000)
    monkeypatch.setattr(LONG_CALLS, "repeat", lambda *call: repeats.append(0) or repeat_here(*call))
    short = partial(bank.run, "look", field="paid", key="")

    short()
    with pausing(lambda: False):
        assert FIBERS.run(partial(bank.run, channel, **arguments)).code is Code.OK
    short()
    assert len(repeats) == 1
    assert (len(callers), len(set(callers))) == ((2 + attempts, 1) if pages_are_known() else (0, 0))


@pytest.mark.parametrize("module", [PUPPET, as_component(PUPPET)], ids=["core", "component"])
def test_a_module_has_the_same_outcomes(threads, monkeypatch, module):
    script = [("play", {"answer": answer}) for answer in ('{"ok":1}', "nonsense", '{"ok":2,"log":["%s"]}' % ("x" * 9_000))]
    expected = play(Auction(module), script)
    monkeypatch.setattr(LONG_CALLS, "quick_fuel", 50_000)
    with pausing():
        assert interleave([partial(play, Auction(module), script) for _ in range(2)]) == [expected] * 2
    assert bool(wasm_threads()) == (module is PUPPET)


def test_a_first_attempt_that_overran_its_fuel_leaves_no_trace():
    def call(fuel):
        charge_checked(10 * CHECKED_PER_STEP)  # as a read may
        return CallOutcome(b"1", fuel=min(fuel, LONG_CALLS.quick_fuel + 7))

    def metered():
        METER.begin(1_000, 10)
        guest = SimpleNamespace(call_fresh=lambda request, fuel, read: call(fuel))
        return long_calls.call(call, guest, b"", 10**9, read_nothing), METER.end()

    with pausing():
        assert FIBERS.run(metered) == metered()


@pytest.mark.parametrize("channel", ["spin", "poll"])
def test_threads_are_bounded_and_cancelled_calls_release_them(program, threads, monkeypatch, channel):
    waiting = []
    monkeypatch.setattr(LONG_CALLS, "repeat", lambda *call: waiting.append(0) or threads.repeat(*call))
    with pausing(lambda: bool(waiting)):
        for _ in range(3 * THREADS_MAX):
            waiting.clear()
            paused(Bank(program).run, channel)
        assert len(wasm_threads()) == THREADS_MAX
    with pausing():
        assert interleave([partial(play, Bank(program), SCRIPT[:3])]) == [play(Bank(program), SCRIPT[:3])]


def test_the_cpu_time_of_a_thread_is_added_to_its_paused_fiber(threads, monkeypatch):
    monkeypatch.setattr(time, "thread_time", iter([0.0, 3_600.0]).__next__)
    may_end = threading.Event()

    def call(read):
        assert may_end.wait(60)
        return CallOutcome(b"1")

    with pausing():
        fiber = paused(threads.repeat, call, read_nothing)
        may_end.set()
        while not FIBERS.resume(fiber):
            pass
    assert fiber.outcome() == CallOutcome(b"1")
    assert 3_500_000 < fiber.threads_ms < 3_600_000, "the waits of the fiber are charged as its own time"


@pytest.mark.parametrize(
    ("in_fiber", "fuel", "needed", "given"),
    [
        (False, 500, 200, [500]),
        (True, 100, 200, [100]),
        (True, 50, 20, [50]),
        (True, 500, 20, [100]),
        (True, 500, 200, [100, 500]),
    ],
)
def test_a_call_is_repeated_only_if_its_quick_attempt_in_a_fiber_runs_out(monkeypatch, in_fiber, fuel, needed, given):
    monkeypatch.setattr(LONG_CALLS, "quick_fuel", 100)
    attempts = []

    def attempt(fuel):
        attempts.append(fuel)
        return CallOutcome(b"1", fuel=min(fuel, needed), limit="steps" if needed > fuel else "")

    guest = SimpleNamespace(call_fresh=lambda request, fuel, read: attempt(fuel))
    call = partial(long_calls.call, attempt, guest, b"", fuel, read_nothing)
    with pausing():
        FIBERS.enabled = in_fiber
        FIBERS.run(call)
    assert attempts == given


def test_a_fiber_may_pause_before_a_call_is_repeated_on_its_thread():
    with pausing():
        fiber = paused(pausable(lambda: repeat_here(lambda read: CallOutcome(b"1"), read_nothing)))
        assert FIBERS.resume(fiber)
    assert fiber.outcome() == CallOutcome(b"1")
