"""Structured concurrency helpers, which ensure that no asyncio task outlives its caller."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Iterable
from contextlib import asynccontextmanager
from typing import Any

Work = Coroutine[Any, Any, None]


async def end(tasks: Collection[asyncio.Task[None]]) -> None:
    """Cancel tasks and wait for them to finish. Their errors are suppressed."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


@asynccontextmanager
async def meanwhile(*works: Work) -> AsyncIterator[list[asyncio.Task[None]]]:
    """Run coroutines as tasks until the end of an `async with` block. Their errors are suppressed."""
    tasks = [asyncio.create_task(each) for each in works]
    try:
        yield tasks
    finally:
        await end(tasks)


async def first_of(works: Iterable[Work]) -> None:
    """Run coroutines concurrently until the first one finishes, and raise its error, if any."""
    async with meanwhile(*works) as tasks:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()


async def every_second(tell: Callable[[], None]) -> None:
    """Call a function every second, until cancelled."""
    while True:
        await asyncio.sleep(1)
        tell()
