"""Tests for the commands that a leader holds back because documents are busy, or about to be."""

import pytest

from cluster.documents.fibers import FIBERS, Fiber
from cluster.documents.paused_work import PAUSED_WORK
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.scheduling.clearances import NEXT_ENTRY, SLOW_LANE, Clearances, MustWait
from cluster.shard.scheduling.handler_costs import EXPENSIVE_MS
from cluster.shard.scheduling.scheduler import BUSY_MAX, Scheduler, handler_of

SEND, ANN = int(CommandKind.SEND), "ann@acme"


@pytest.fixture
def scheduler():
    """A node that knows the handler `report` of the document `a` to be slow."""
    scheduler = Scheduler()
    scheduler.cost_of(handler_of("shop", SEND, "report", ANN)).record("a", ANN, 0.0, EXPENSIVE_MS)
    return scheduler


def waits_for(clearances, key, channel):
    clearances.begin(0.0)
    try:
        clearances.check(("shop", key), ANN, SEND, channel)
    except MustWait as error:
        return error.wait.reason
    return None


@pytest.mark.parametrize(("busy", "reason"), [(BUSY_MAX // 2 - 1, None), (BUSY_MAX // 2, SLOW_LANE)])
def test_no_slow_command_is_proposed_while_half_of_the_pauses_are_in_use(scheduler, busy, reason):
    scheduler.busy = dict.fromkeys(range(busy))
    clearances = Clearances(scheduler, 1, lambda name: None, lambda name: None)
    assert (waits_for(clearances, "a", "report"), waits_for(clearances, "b", "add")) == (reason, None)


@pytest.mark.parametrize(("memory_bytes", "reason"), [(100, None), (101, SLOW_LANE)])
def test_no_slow_command_is_proposed_while_paused_runs_fill_their_memory(scheduler, monkeypatch, memory_bytes, reason):
    fiber = Fiber()
    fiber.memory_bytes = memory_bytes
    monkeypatch.setattr(FIBERS, "paused", {fiber: None})
    monkeypatch.setattr(PAUSED_WORK, "bytes_max", 100)
    clearances = Clearances(scheduler, 1, lambda name: None, lambda name: None)
    assert (waits_for(clearances, "a", "report"), waits_for(clearances, "b", "add")) == (reason, None)


@pytest.mark.parametrize(("run_wait", "reason"), [(lambda name: None, NEXT_ENTRY), (None, None)], ids=["on", "off"])
def test_a_cheap_command_does_not_follow_a_slow_one_of_its_document_into_the_log(scheduler, run_wait, reason):
    clearances = Clearances(scheduler, 1, lambda name: None, run_wait)
    grant = clearances.begin(0.0)
    clearances.check(("shop", "a"), ANN, SEND, "report")
    clearances.start(LogCommand(SEND, "shop", "a", "report", b"{}", ANN, b"", 0, 0, b""))
    assert (waits_for(clearances, "a", "add"), waits_for(clearances, "b", "add")) == (reason, None)

    clearances.finish(grant, applied=True)
    assert waits_for(clearances, "a", "add") is None
