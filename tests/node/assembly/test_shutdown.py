"""Tests for the stack of shutdown steps: their order, and which of them run after a failure."""

import asyncio
from functools import partial

import pytest

from cluster.node.assembly.shutdown import Shutdown


@pytest.fixture
def ran():
    return []


@pytest.fixture
def shutdown(ran):
    async def stop_serving():
        ran.append("stop serving")

    steps = Shutdown()
    steps.add(partial(ran.append, "close files"))
    steps.add_unless_failed(partial(ran.append, "mark clean"))
    steps.add(partial(ran.append, "stop peers"), stop_serving)
    return steps


def fail():
    raise OSError("the step failed")


async def test_steps_run_once_in_reverse_order(shutdown, ran):
    async with shutdown.on_failure():
        pass
    assert ran == []

    await shutdown.run()
    await shutdown.run()
    assert ran == ["stop serving", "stop peers", "mark clean", "close files"]


async def test_after_a_failed_step_the_others_run_but_nothing_is_marked_clean(shutdown, ran):
    shutdown.add(fail)
    with pytest.raises(OSError, match="the step failed"):
        await shutdown.run()
    assert ran == ["stop serving", "stop peers", "close files"]


@pytest.mark.parametrize("error", [ValueError, asyncio.CancelledError])
@pytest.mark.parametrize("more", [(), (fail,)])
async def test_a_failed_start_releases_everything_and_keeps_its_own_error(shutdown, ran, error, more):
    shutdown.add(*more)
    with pytest.raises(error):
        async with shutdown.on_failure():
            raise error
    assert ran == ["stop serving", "stop peers", "close files"]
