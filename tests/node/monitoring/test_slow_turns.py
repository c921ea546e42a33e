"""Tests for the logging of slow turns."""

from __future__ import annotations

import sys
import threading
from types import SimpleNamespace

import pytest

from cluster.foundation.session.operations import Kind
from cluster.node.monitoring.slow_turns import SlowTurnProfiler, doing
from cluster.node.watchdogs.runaway_guard import RunawayGuard
from cluster.shard.model.document import LiveDocument
from tests.node.core.world import World


def look_from_another_thread(turns: SlowTurnProfiler, now_ms: float) -> None:
    thread = threading.Thread(target=turns.look, args=(now_ms,))
    thread.start()
    thread.join()


def test_the_function_and_the_document_are_named_but_no_value() -> None:
    world = World()
    seen: list[str] = []
    client = world.start()
    for node in world.nodes.values():
        node.marker.note = lambda *place: seen.append(doing(sys._getframe()))  # type: ignore[method-assign]
    assert client.insist(Kind.CREATE, "one").failure is None
    world.run(1_000)
    assert seen
    assert all(each.startswith("CommandRunner.") and each.endswith(" of tally/one") for each in seen)


def test_the_guard_is_not_blamed_for_the_work_that_it_interrupts() -> None:
    seen: list[str] = []
    RunawayGuard(1_000, 1 << 30, 10_000, cpu_s=lambda: seen.append(doing(sys._getframe())) or 0.0).look(None)
    assert set(seen) == {"work outside of Moot"}


def test_a_long_turn_is_logged_once_and_later_ones_are_counted(caplog: pytest.LogCaptureFixture) -> None:
    turns = SlowTurnProfiler()
    for began_ms in (0, 1_000, 2_000, 20_000):
        turns.begin(began_ms)
        look_from_another_thread(turns, began_ms + 200)
        turns.end(began_ms + 600)
    first, second = caplog.messages
    assert first.startswith("a turn blocked the node for 600 ms")
    assert "(" not in first
    assert second.endswith("(earlier slow turns not logged: 2)")


def test_short_turns_are_neither_logged_nor_inspected(caplog: pytest.LogCaptureFixture) -> None:
    turns = SlowTurnProfiler()
    turns.begin(0)
    look_from_another_thread(turns, 100)
    assert not turns._seen
    turns.end(499)
    look_from_another_thread(turns, 10_000)
    assert not turns._seen
    assert not caplog.messages


def test_a_document_under_construction_does_not_fail_the_thread_that_samples_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """That thread also resends heartbeats, and ends at its first exception."""
    constructor = SimpleNamespace(
        f_globals={"__name__": LiveDocument.__module__},
        f_code=LiveDocument.__init__.__code__,
        f_locals={"self": LiveDocument.__new__(LiveDocument)},
        f_back=None,
    )
    monkeypatch.setattr(sys, "_current_frames", lambda: {threading.get_ident(): constructor})
    turns = SlowTurnProfiler()
    turns.begin(0)
    turns.look(200)
    assert not turns._seen
