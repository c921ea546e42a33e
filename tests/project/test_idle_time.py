"""Tests for the event loop that makes test timeouts independent of the machine's load."""

from __future__ import annotations

import asyncio
import time

import pytest

from tests.idle_time import IdleTimeLoop


def test_a_stalled_process_misses_no_deadline() -> None:
    async def stall() -> None:
        async with asyncio.timeout(0.01):
            for _ in range(3):
                time.sleep(0.02)  # noqa: ASYNC251 - as if the process had been descheduled
                await asyncio.sleep(0.001)

    with asyncio.Runner(loop_factory=IdleTimeLoop) as runner:
        runner.run(stall())


@pytest.mark.parametrize("pause_s", [0, 3_600], ids=["busy", "idle"])
def test_a_deadline_still_ends_a_wait(pause_s: float) -> None:
    async def hang() -> None:
        async with asyncio.timeout(0.01):
            while True:  # noqa: ASYNC110 - it waits for nothing
                await asyncio.sleep(pause_s)

    with asyncio.Runner(loop_factory=IdleTimeLoop) as runner, pytest.raises(TimeoutError):
        runner.run(hang())
