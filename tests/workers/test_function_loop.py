"""Tests for worker functions that run on another thread's event loop than their pool."""

import asyncio
import threading
from datetime import timedelta
from types import SimpleNamespace

import pytest

from cluster.workers import function_loop
from cluster.workers.calls import Abandoned
from cluster.workers.function_loop import FunctionLoop, run_in_pool, run_on

ASK = SimpleNamespace(client="the function's client")
POOL_CLIENT = "the pool's client"
HOUR = timedelta(hours=1)


@pytest.fixture
def other_loop():
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    yield loop
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.fixture
async def functions(other_loop):
    async def create():
        return FunctionLoop(ASK.client)

    return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(create(), other_loop))


async def where(*arguments):
    return asyncio.get_running_loop(), *arguments


async def test_a_step_runs_on_the_given_loop(other_loop):
    for loop in (other_loop, asyncio.get_running_loop()):
        assert await run_on(loop, where) == (loop,)


async def test_the_error_or_cancellation_of_a_step_reaches_its_caller(other_loop):
    for error in (KeyError, asyncio.CancelledError):

        async def fail(error=error):
            raise error

        with pytest.raises(error):
            await run_on(other_loop, fail)


async def test_only_the_steps_of_a_call_run_in_its_pool(functions, other_loop):
    async def function(word):
        return await where(word), await run_in_pool(ASK, where)

    pool = asyncio.get_running_loop()
    assert await functions.call(POOL_CLIENT, function, ("tea",), HOUR) == ((other_loop, "tea"), (pool, POOL_CLIENT))
    assert await run_in_pool(ASK, where) == (pool, ASK.client)


async def test_a_cancelled_call_cleans_up_and_leaves_no_step_in_the_pool(functions, other_loop):
    pool = asyncio.get_running_loop()
    began = asyncio.Event()
    events = []
    background = []

    async def forever(client):
        began.set()
        await asyncio.Event().wait()

    async def persist():
        try:
            await run_in_pool(ASK, forever)
        except asyncio.CancelledError:
            events.append("the step is cancelled")
        await run_in_pool(ASK, where)

    async def function():
        background.append(asyncio.create_task(persist()))
        try:
            await asyncio.Event().wait()
        finally:
            await run_on(pool, where)
            events.append("the function has cleaned up")

    call = asyncio.create_task(functions.call(POOL_CLIENT, function, (), HOUR))
    await began.wait()
    call.cancel()
    with pytest.raises(asyncio.CancelledError):
        await call
    assert events[:1] == ["the function has cleaned up"]
    with pytest.raises(TimeoutError, match="the worker function was cancelled"):
        await run_on(other_loop, lambda: background[0])
    assert events[1:] == ["the step is cancelled"]


async def test_a_loop_responds_only_while_it_is_not_blocked(functions, other_loop):
    released = threading.Event()
    assert await functions.responds(None)
    other_loop.call_soon_threadsafe(released.wait)
    try:
        assert not await functions.responds(0)
        assert not await functions.responds(0)
    finally:
        released.set()
    assert await functions.responds(None)


async def test_a_call_that_blocks_its_loop_is_abandoned_and_keeps_its_value(functions, monkeypatch):
    monkeypatch.setattr(function_loop, "OVERDUE_S", 0)
    released = threading.Event()

    async def block():
        released.wait()
        return "late"

    try:
        with pytest.raises(Abandoned, match="abandoned after 0 s; the event loop is blocked") as abandoned:
            await functions.call(POOL_CLIENT, block, (), timedelta(0))
    finally:
        released.set()
    assert (await asyncio.wrap_future(abandoned.value.thread)).unwrap() == "late"


async def test_an_overdue_call_is_stopped_but_not_abandoned_while_its_loop_responds(functions, monkeypatch):
    monkeypatch.setattr(function_loop, "OVERDUE_S", HOUR.total_seconds())
    pool = asyncio.get_running_loop()

    async def function():
        try:
            await asyncio.Event().wait()
        finally:
            await run_on(pool, where)

    with pytest.raises(TimeoutError, match="stopped after 0 s"):
        await functions.call(POOL_CLIENT, function, (), timedelta(0))
