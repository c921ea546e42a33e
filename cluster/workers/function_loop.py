"""`FunctionLoop`: the event loop of worker functions, as seen from a pool that runs in another thread.

A function may block its loop, for example with a synchronous library. Leases and time limits therefore belong to the pool's
loop, which runs none of the author's code.

Invariant: whatever a call starts with `run_in_pool` is cancelled when that call is cancelled or abandoned.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from cluster.workers.calls import Abandoned, ThreadOutcome, call, wait_for_thread
from cluster.workers.functions import Ask

if TYPE_CHECKING:
    from cluster.client import Client

T = TypeVar("T")

OVERDUE_S: Final = 1.0
"""A call that has exceeded its time limit is abandoned once its loop does not respond for this long."""


class _RemoteTask:
    """A task on the event loop of another thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop, step: Callable[[], Awaitable[Any]]) -> None:
        self.outcome: Future[ThreadOutcome] = Future()
        self.outcome.set_running_or_notify_cancel()
        self._loop = loop
        loop.call_soon_threadsafe(self._start, step)

    def _start(self, step: Callable[[], Awaitable[Any]]) -> None:
        self._task = asyncio.ensure_future(step())
        self._task.add_done_callback(self._end)

    def _end(self, task: asyncio.Future[Any]) -> None:
        if task.cancelled():
            outcome = ThreadOutcome(error=asyncio.CancelledError())
        elif (error := task.exception()) is not None:
            outcome = ThreadOutcome(error=error)
        else:
            outcome = ThreadOutcome(task.result())
        self.outcome.set_result(outcome)

    async def wait(self, timeout_s: float | None = None) -> bool:
        """Return whether the task ends in time. Cancelling the wait cancels the task, and waits for its cleanup."""
        try:
            return await wait_for_thread(self.outcome, timeout_s)
        except asyncio.CancelledError:
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(lambda: self._task.cancel())
                await wait_for_thread(self.outcome, None)
            raise


async def run_on(loop: asyncio.AbstractEventLoop, step: Callable[[], Awaitable[T]]) -> T:
    """Run a step on an event loop, which may be that of another thread."""
    if loop is asyncio.get_running_loop():
        return await step()
    task = _RemoteTask(loop, step)
    await task.wait()
    return cast(T, task.outcome.result().unwrap())


@dataclass(slots=True)
class _Call:
    """The pool's side of a call in progress. Only the pool's thread changes it."""

    loop: asyncio.AbstractEventLoop
    client: Client
    tasks: list[asyncio.Future[Any]] = field(default_factory=list)
    has_ended: bool = False

    async def run(self, step: Callable[[Client], Awaitable[T]]) -> T:
        assert asyncio.get_running_loop() is self.loop, "only the pool's thread changes a call"
        if self.has_ended:
            raise TimeoutError("the worker function was cancelled or has exceeded its time limit")
        task = asyncio.ensure_future(step(self.client))
        self.tasks.append(task)
        try:
            return await task
        finally:
            self.tasks.remove(task)

    def end(self) -> None:
        self.has_ended = True
        for task in self.tasks:
            task.cancel()


_current_call: ContextVar[_Call] = ContextVar("current_call")


async def run_in_pool(ask: Ask, step: Callable[[Client], Awaitable[T]]) -> T:
    """Run a step of a worker function on the pool's loop and with the pool's client, where no function can block it."""
    current = _current_call.get(None)
    if current is None:
        return await step(ask.client)
    return await run_on(current.loop, partial(current.run, step))


class FunctionLoop:
    """The event loop on which a principal's functions run. Create it on that loop, and call its methods on the pool's.

    client: the functions' `ask.client`.
    """

    def __init__(self, client: Client) -> None:
        self.client = client
        self._loop = asyncio.get_running_loop()
        self._response: asyncio.Future[Any] | None = None

    async def responds(self, timeout_s: float | None) -> bool:
        """Return whether the loop runs a callback within this time."""
        if self._response is None or self._response.done():
            response: Future[None] = Future()
            self._response = asyncio.wrap_future(response)
            self._loop.call_soon_threadsafe(response.set_result, None)
        done, _ = await asyncio.wait([self._response], timeout=timeout_s)
        return bool(done)

    async def call(
        self, pool_client: Client, function: Callable[..., Any], arguments: tuple[Any, ...], limit: timedelta
    ) -> Any:
        """Like `calls.call`, but also raises Abandoned if the loop is blocked at the time limit."""
        current = _Call(asyncio.get_running_loop(), pool_client)
        token = _current_call.set(current)
        task = _RemoteTask(self._loop, partial(call, function, arguments, limit))
        _current_call.reset(token)

        limit_s = limit.total_seconds()
        timeout_s = limit_s
        try:
            while not await task.wait(timeout_s):
                if not await self.responds(OVERDUE_S):
                    raise Abandoned(f"the call was abandoned after {limit_s:g} s; the event loop is blocked", task.outcome)
                timeout_s = OVERDUE_S
        except BaseException:
            current.end()
            raise
        return task.outcome.result().unwrap()
