"""Tests for the scheduling of watches that are waiting to be reopened."""

from __future__ import annotations

from types import SimpleNamespace

from cluster.foundation.session.operations import Kind, Operation
from cluster.node.core.clients.watch_failover import WATCH_RETRY_MS, WatchFailover
from cluster.node.core.clients.watches import Watch


def test_the_core_is_notified_of_an_earlier_deadline_when_the_first_watch_ends() -> None:
    """Watches that waited for credit or for a leader come behind others, and are due before them."""
    schedule = SimpleNamespace(parts_called=False)
    failover = WatchFailover(schedule)
    first, second = (Watch(Operation(number, Kind.WATCH, "tally", "a", "ann@test"), 1, 0, 0, 0, 0.0, 0) for number in (1, 2))
    failover.add(1, first, 100.0)
    failover.add(1, second, 50.0)
    schedule.parts_called = False
    failover.drop(1, first)
    assert failover.deadline_ms == 50.0 + WATCH_RETRY_MS
    assert schedule.parts_called
