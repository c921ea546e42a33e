"""Tests that the simulator's own pauses neither mislead its checkers nor hide a fault from them."""

import math
import random
import sys
from collections import Counter
from types import SimpleNamespace as Stub
from unittest.mock import MagicMock, patch

import pytest

from chaos.checkers import balances
from chaos.checkers.busy_loops import TURNS_MAX, BusyLoops
from chaos.checkers.observer import Observer, by_event
from chaos.checkers.violation import Violation
from chaos.sim.pauses import LONG_SLICES, POINTS_SKIPPED_MAX, SLICES, _Pauses
from chaos.sim.world import World
from cluster.documents.fibers import FIBERS, Paused, may_pause, pausable
from cluster.documents.meter import METER, pause_point
from cluster.foundation.session.operations import Kind
from cluster.shard.apply.task import Task
from cluster.shard.model.entries import CommandKind, LogCommand

RING = LogCommand(CommandKind.SEND, balances.SPACE, "t0", "ring", b"{}", "c0@sim", b"", 0, 0, b"")


@pytest.fixture
def world():
    scenario = Stub(authored=None, crowd=None, privacy=None, seed=1, work=[Stub(space=balances.SPACE)])
    with patch.object(FIBERS, "enabled", new=True), patch.object(METER, "on_point", METER.on_point):
        yield Stub(scenario=scenario, marks=Counter(), nodes={})
        for fiber in list(FIBERS.paused):
            FIBERS.cancel(fiber)


@pausable
def call(function, *arguments):
    return function(*arguments)


def pause(world, slices):
    """Return a fiber that the simulator has paused for this many slices."""
    with pytest.raises(Paused) as paused:
        FIBERS.run(_Pauses(world, random.Random(1))._pausing, "paused", 0, slices, call, (pause_point,))
    return paused.value.fiber


def test_any_document_of_an_entry_may_be_the_first_to_pause(world):
    pauses = _Pauses(world, random.Random(1))
    pauses._rate = 0.3
    pauses._replica_of = lambda task: Stub(split_staging=None, compactor=Stub(retention=Stub(sending=())))

    def run_each(shares, started, task):
        for share in shares:
            started.append(share)
            for _ in range(POINTS_SKIPPED_MAX):
                call(pause_point)

    paused = set()
    for _ in range(100):
        try:
            pauses.run(run_each, iter("abc"), started := [], MagicMock(spec=Task))
        except Paused:
            paused.add(started[-1])
    assert paused == set("abc")


def never_waiting(world):
    """Return a node at which nothing but paused work requests turns, and its checker."""
    schedule = Stub(ready={}, to_apply={}, busy=False, deadline_ms=math.inf, due_ms=math.inf)
    core = Stub(_schedule=schedule, tasks=Stub(all=[]), network=Stub(heartbeats=Stub(due_ms=math.inf)))
    core.context = Stub(clocks=Stub(at_ms=lambda wall_ms: wall_ms))
    node = world.nodes["n1"] = Stub(name="n1", up=True, waits=False, clock_ms=5.0, code=Stub(runs=True), core=core)
    checker = BusyLoops(world)
    world.observers = by_event([checker])
    return node, checker


def run_pauses(world, node, checker, slices):
    """Give one slice per turn to pauses of this length, for more turns than the checker allows."""
    for _ in range(TURNS_MAX // slices + 1):
        fiber = pause(world, slices)
        while fiber:
            FIBERS.resume(fiber)
            checker.turned(node)


def test_several_long_pauses_are_not_a_busy_loop_but_the_turns_after_them_count(world):
    node, checker = never_waiting(world)
    for _ in range(TURNS_MAX):
        checker.turned(node)

    run_pauses(world, node, checker, LONG_SLICES)

    with pytest.raises(Violation, match=f"ran {TURNS_MAX + 1} turns"):
        checker.turned(node)


@pytest.mark.parametrize(
    ("at_once", "has_backlog", "kind", "ok", "is_progress"),
    [
        (1, True, Kind.QUERY, True, True),
        (64, True, Kind.QUERY, True, False),
        (1, False, Kind.QUERY, True, False),
        (1, True, Kind.SEND, True, False),
        (1, True, Kind.QUERY, False, False),
    ],
)
def test_a_backlog_of_reads_is_no_busy_loop_while_queries_complete(
    world, monkeypatch, at_once, has_backlog, kind, ok, is_progress
):
    monkeypatch.setattr("cluster.shard.waiting.reads.READS_AT_ONCE", at_once)
    node, checker = never_waiting(world)
    world.running = lambda: [node]
    node.core.replicas = {1: Stub(applied=7, read_server=Stub(waiting=Stub(answerable=lambda applied: has_backlog)))}
    for _ in range(TURNS_MAX):
        checker.turned(node)

    checker.answered(Stub(kind=kind, ok=ok))
    for _ in range(TURNS_MAX * is_progress):
        checker.turned(node)
    with pytest.raises(Violation, match="busy loop"):
        checker.turned(node)


def test_work_that_starts_over_without_end_is_a_busy_loop(world):
    with pytest.raises(Violation, match="because of paused work"):
        run_pauses(world, *never_waiting(world), max(SLICES))


@pytest.mark.parametrize(
    ("state", "cause"),
    [({"ready": {3: None}}, "shard 3"), ({"busy": True}, "housekeeping"), ({"deadline_ms": 5.0}, "a timer")],
)
def test_long_pauses_do_not_hide_a_busy_loop(world, state, cause):
    node, checker = never_waiting(world)
    vars(node.core._schedule).update(state)
    with pytest.raises(Violation, match=f"because of {cause}"):
        run_pauses(world, node, checker, LONG_SLICES)


def test_an_observer_cannot_pause_in_the_fiber_of_a_command(world):
    seen = []

    def look(*_):
        seen.append(may_pause(sys._getframe()))

    world.observers = {Observer.ran: [Stub(ran=look)], Observer.replica_ran: [Stub(replica_ran=look)]}
    FIBERS.run(call, look)
    FIBERS.run(call, World.ran, world, Stub(replays_retired_copy=False), 1, 7, 0, RING)
    assert seen == [True, False, False]


def test_the_first_price_of_a_command_is_not_computed_in_its_fiber(world):
    balances.cost_of.cache_clear()
    checker, node = balances.Balances(world), MagicMock()
    node.name = "n1"
    node.core.context.usage = Stub(spaces={}, leases={})

    FIBERS.run(call, checker.replica_ran, node, 1, 7, 0, RING)

    assert not balances.cost_of.cache_info().misses
    with pytest.raises(Violation, match=f"n1 counted 0 steps for till, which used {balances.cost_of('ring')}"):
        checker.applied(node)
