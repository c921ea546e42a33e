"""Tests for the slow start of handlers and the prediction of their costs."""

import pytest

from cluster.shard.model.entries import CommandKind
from cluster.shard.scheduling.handler_costs import BURST_GAP_MS, IDLE_MS, REMEMBERED_MAX, REMEMBERED_MS, HandlerCost
from cluster.shard.scheduling.scheduler import Scheduler, handler_of


def fill(cost, now_ms=0.0, most=1_000):
    """Run as many cheap commands as the window allows. Returns their number."""
    runs = min(cost.room(now_ms), most)
    for _ in range(runs):
        cost.start(now_ms)
    cost.finish(now_ms, runs, applied=True)
    return runs


def test_the_window_doubles_only_while_it_is_used():
    cost = HandlerCost()
    assert [fill(cost) for _ in range(4)] == [1, 2, 4, 8]
    assert sum(fill(cost, most=1) for _ in range(100)) == 100
    assert cost.room(0.0) == 16


@pytest.mark.parametrize(
    ("kind", "room"),
    [(CommandKind.ALARM, 1), (CommandKind.LINK, 1), (CommandKind.SEND, 8), (CommandKind.DELIVER, 8), (CommandKind.SENT, 8)],
)
def test_each_burst_starts_slowly_but_a_wave_of_messages_does_not(kind, room):
    cost = Scheduler().cost_of(handler_of("shop", kind, "take", "ann@acme"))
    for _ in range(3):
        fill(cost)
    assert cost.room(BURST_GAP_MS) == room


@pytest.mark.parametrize(("took_ms", "room"), [(1.0, 8), (500.0, 1)])
def test_one_command_probes_a_handler_after_a_pause(took_ms, room):
    cost = HandlerCost()
    for _ in range(3):
        fill(cost)
    assert cost.room(IDLE_MS) == 1
    cost.start(IDLE_MS)
    cost.record("a", "ann", IDLE_MS, took_ms)
    cost.finish(IDLE_MS, 1, applied=True)
    assert cost.room(IDLE_MS) == room


def test_a_burst_lasts_while_commands_wait():
    cost = HandlerCost(bursts=True)
    fill(cost)
    cost.waiting[1] = None
    assert cost.room(10 * BURST_GAP_MS) == 2


def test_an_unexpectedly_expensive_run_closes_the_window():
    cost = HandlerCost()
    for _ in range(5):
        fill(cost)
    cost.start(0.0)
    cost.record("a", "ann", 0.0, 500.0)
    cost.finish(0.0, 1, applied=True)
    assert [fill(cost) for _ in range(3)] == [1, 2, 4]


def test_background_commands_of_medium_cost_fill_two_slices():
    cost = HandlerCost(background=True)
    for _ in range(6):
        runs = cost.room(0.0)
        cost.in_flight += runs
        cost.fit(runs, 20.0 * runs)
        cost.finish(0.0, runs, applied=True)
    assert cost.room(0.0) == 4


def test_a_shard_without_a_quorum_does_not_keep_the_window_full():
    cost = HandlerCost()
    cost.start(0.0)
    assert (cost.room(IDLE_MS - 1), cost.room(IDLE_MS)) == (0, 1)


def test_one_expensive_document_says_nothing_about_others_but_two_do():
    cost = HandlerCost()
    for _ in range(3):
        cost.record("a", "ann", 0.0, 500.0)
    assert (cost.expected_ms("a", "bob"), cost.expected_ms("b", "ann")) == (500.0, 0.0)
    cost.record("cheap", "ann", 0.0, 1.0)
    cost.record("b", "ann", 0.0, 400.0)
    assert (cost.expected_ms("c", "ann"), cost.expected_ms("cheap", "ann")) == (400.0, 1.0)


def test_a_principal_with_cheap_commands_does_not_inherit_the_cost_of_its_document():
    cost = HandlerCost()
    for who, took_ms in (("greedy", 500.0), ("ann", 1.0), ("greedy", 500.0)):
        cost.record("a", who, 0.0, took_ms)
    assert cost.expected_ms("a", "ann") == 1.0


def test_a_cheap_document_that_turns_expensive_invalidates_the_other_cheap_ones():
    cost = HandlerCost()
    for key, took_ms in (("a", 500.0), ("b", 1.0), ("c", 1.0), ("b", 500.0)):
        cost.record(key, "", 0.0, took_ms)
    assert cost.expected_ms("c") == 500.0


def test_costs_are_bounded_and_forgotten():
    cost = HandlerCost()
    for key in range(2 * REMEMBERED_MAX):
        cost.record(str(key), "ann", 0.0, 500.0)
    assert len(cost.known) == REMEMBERED_MAX
    cost.record("a", "ann", REMEMBERED_MS + 1, 1.0)
    assert (len(cost.known), cost.expected_ms("0")) == (0, 0.0)
