"""Tests for the lifetime of tasks on simulated event loops."""

from __future__ import annotations

import asyncio
import inspect
from contextlib import aclosing
from types import SimpleNamespace

import pytest

from chaos.determinism.event_loop import SimulatedLoop
from chaos.sim import run as running
from chaos.sim.days import MembershipScenario
from chaos.sim.days_batch import scenario_of


@pytest.mark.parametrize("lasts_ms", [None, 50.0], ids=["never started", "suspended"])
def test_no_task_outlives_its_run(lasts_ms, monkeypatch):
    coroutines = []

    def boot(world):
        node = world.nodes["n1"]
        node.boot()
        if lasts_ms is not None:
            world.run_until(lasts_ms)
        coroutines.extend(task.get_coro() for task in asyncio.all_tasks(node.membership.loop))
        return 0.0

    monkeypatch.setattr(running, "_run_phases", boot)
    assert not running.run(scenario_of(MembershipScenario.ROLL, 31, with_faults=False)).failed
    assert {inspect.getcoroutinestate(each) for each in coroutines} == {inspect.CORO_CLOSED}


def test_a_loop_can_end_twice_while_a_task_handles_its_cancellation():
    async def work():
        try:
            await asyncio.sleep(1)
        finally:
            await asyncio.sleep(1)

    due = []
    loop = SimulatedLoop(SimpleNamespace(now_ms=0.0, after=lambda delay_ms, kind, *call: due.append(call)))
    loop.begin(work())
    action, *arguments = due.pop()
    action(*arguments)
    loop.end_now()
    loop.end_now()
    assert not loop.busy


@pytest.mark.parametrize("seconds", [0, 1], ids=["due", "waiting"])
def test_a_loop_ends_while_an_async_generator_handles_its_cancellation(seconds):
    ended = []

    async def numbers():
        try:
            await asyncio.sleep(seconds)
            yield 1
        finally:
            try:
                await asyncio.sleep(1)
            finally:
                ended.append(True)

    async def work():
        async with aclosing(numbers()) as each:
            await anext(each)

    due = []
    loop = SimulatedLoop(SimpleNamespace(now_ms=0.0, after=lambda delay_ms, kind, *call: due.append(call)))
    loop.begin(work())
    action, *arguments = due.pop()
    action(*arguments)
    loop.end_now()
    assert (ended, loop.busy) == ([True], False)
