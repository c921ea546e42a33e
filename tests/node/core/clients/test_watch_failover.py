"""Tests for the scheduling of watches that are waiting to be reopened."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import Mock

from cluster.foundation.session.operations import Kind, Operation
from cluster.node.core.clients import watch_failover
from cluster.node.core.clients.watch_failover import OVERDUE_LOOK_MS, SHED_RETRY_MS, WATCH_RETRY_MS, WatchFailover
from cluster.node.core.clients.watches import Watch
from tests.node.core.lone_node import count_entries


def test_the_core_is_notified_of_an_earlier_deadline_when_the_first_watch_ends() -> None:
    """Watches that waited for credit or for a leader come behind others, and are due before them."""
    schedule = SimpleNamespace(tasks_due=False)
    failover = WatchFailover(schedule)
    first, second = (Watch(Operation(number, Kind.WATCH, "tally", "a", "ann@test"), 1, 0, 0, 0, 0.0, 0) for number in (1, 2))
    failover.add(1, first, 100.0)
    failover.add(1, second, 50.0)
    schedule.tasks_due = False
    failover.drop(1, first)
    assert failover.deadline_ms == 50.0 + WATCH_RETRY_MS
    assert schedule.tasks_due


def build_watch(number, shard=1, **fields):
    return Watch(Operation(number, Kind.WATCH, "tally", "a", "ann@test"), shard, 0, 0, 0, 1_000.0, 0, **fields)


def take_due(failover, now_ms, served=(), shard_map=None):
    return [watch.operation.id for _, watch in failover.take_due(now_ms, shard_map, served.__contains__)]


def test_watches_are_reopened_in_order_and_a_few_at_a_time(monkeypatch):
    monkeypatch.setattr(watch_failover, "WATCHES_REOPENED_AT_ONCE", 2)
    on_lost = Mock()
    failover, watches = WatchFailover(SimpleNamespace(), on_lost), [build_watch(number, node="n1") for number in range(5)]
    for watch in watches:
        failover.add(1, watch, 0, SHED_RETRY_MS)
    for watch in watches[:0:-1]:
        failover.add(1, watch, 0, SHED_RETRY_MS - 1)
    failover.drop(1, watches[2])

    assert [take_due(failover, WATCH_RETRY_MS) for _ in range(3)] == [[4, 3], [1], []]
    assert (failover.deadline_ms, take_due(failover, SHED_RETRY_MS), on_lost.call_count) == (SHED_RETRY_MS, [0], 5)


def test_a_leaderless_watch_waits_for_a_leader_a_new_map_or_the_deadline_of_its_first_response():
    schedule = SimpleNamespace(tasks_due=False)
    failover = WatchFailover(schedule)
    watches = [build_watch(shard, shard, answered=shard != 3) for shard in range(5)]
    take_due(failover, 0, shard_map="first")
    for watch in watches:
        failover.await_leader(1, watch, watch.shard)
    failover.drop(1, watches[0])
    assert (schedule.tasks_due, failover.deadline_ms, count_entries(failover)) == (True, WATCH_RETRY_MS, 4)

    for now_ms, served, due in [
        (WATCH_RETRY_MS - 1, [1], []),
        (WATCH_RETRY_MS, [1], [1]),
        (2 * WATCH_RETRY_MS - 1, [2], []),
        (999, [2], [2]),
        (999 + OVERDUE_LOOK_MS - WATCH_RETRY_MS, [], []),
        (999 + OVERDUE_LOOK_MS, [], [3]),
    ]:
        assert take_due(failover, now_ms, served, "first") == due
    assert (count_entries(failover), take_due(failover, 2_000, shard_map="second")) == (1, [4])

    failover.await_leader(1, watches[4], 2_000)
    assert take_due(failover, 3_000, shard_map="second") == []
