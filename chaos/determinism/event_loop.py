"""An asyncio event loop on simulated time.

It runs the coroutines of a real node unchanged, such as those that serve joining nodes or drain a node. A run still depends
only on its seed, because the loop uses no real clock, socket or thread.

Invariant: no coroutine of a process runs after the process has ended, or while it is paused.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context
from functools import partial
from typing import Any, Final, Protocol, TypeVar, cast

T = TypeVar("T")
Runs = Callable[[Callable[[], None]], None]
CANCELLATIONS_MAX: Final = 8
"""A task may wait again while it handles a cancellation. Closing it instead fails if it waits inside an async generator."""


def immediately(action: Callable[[], None]) -> None:
    """The `Runs` of a process that is never paused."""
    action()


class Clock(Protocol):
    """The interface to a simulated clock that can schedule callbacks, such as a `World` or a document's clock."""

    @property
    def now_ms(self) -> float: ...

    def after(self, delay_ms: float, kind: str, *arguments: object) -> None: ...


class SimulatedLoop:
    """A minimal asyncio event loop that runs the tasks of one simulated process on simulated time.

    runs: called with each callback that is ready to run. It may run the callback immediately, later or never.
    """

    def __init__(self, clock: Clock, runs: Runs = immediately) -> None:
        self._clock = clock
        self._runs = runs
        self.handled: tuple[type[Exception], ...] = ()
        """The exception types that do not fail the run when a task from `create_task` raises them."""
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._due_steps: dict[asyncio.Handle, None] = {}
        """The scheduled steps of tasks. Such a task receives a cancellation only through its step."""
        self._ending: deque[asyncio.Handle] | None = None
        self._loop = cast(asyncio.AbstractEventLoop, self)

    def begin(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run a coroutine as a task. An exception from it ends the run."""
        return self._begin(work, ())

    def _begin(self, work: Coroutine[Any, Any, T], handled: tuple[type[Exception], ...]) -> asyncio.Task[T]:
        task = asyncio.Task(work, loop=self._loop)
        self._tasks[task] = None
        task.add_done_callback(partial(self._done, handled))
        return task

    def _done(self, handled: tuple[type[Exception], ...], task: asyncio.Task[Any]) -> None:
        self._tasks.pop(task, None)
        error = None if task.cancelled() else task.exception()
        if error is not None and not isinstance(error, handled):
            raise error

    @property
    def busy(self) -> bool:
        """Whether a task has not ended."""
        return bool(self._tasks)

    def end(self) -> None:
        """Cancel the tasks of a process that has ended. Cancellation is deferred, because the caller may be one of them."""
        self._ending = deque()
        self._clock.after(0.0, "call", self._cancel)

    def end_now(self) -> None:
        """Cancel all tasks immediately, at the end of the run."""
        self._ending = deque()
        self._cancel()

    def _cancel(self) -> None:
        assert self._ending is not None
        self._ending.extend(self._due_steps)
        for _ in range(CANCELLATIONS_MAX):
            for task in list(self._tasks):
                task.cancel()
            while self._ending:
                self._run(self._ending.popleft())
        for task in self._tasks:  # these tasks never started, or ignore cancellation
            task.get_coro().close()
        self._tasks.clear()

    # -- the interface that asyncio uses -----------------------------------------------------------------------------

    def time(self) -> float:
        return self._clock.now_ms / 1000

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return True

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self._loop)

    def create_task(self, coro: Coroutine[Any, Any, T], **_: object) -> asyncio.Task[T]:
        """The creator awaits such a task, for example with `gather`, and handles the errors that it expects."""
        return self._begin(coro, self.handled)

    def call_soon(self, callback: Callable[..., object], *args: Any, context: Context | None = None) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self._loop, context)
        if self._ending is not None:
            self._ending.append(handle)
            return handle
        if isinstance(getattr(callback, "__self__", None), asyncio.Task):
            self._due_steps[handle] = None
        self._clock.after(0.0, "call", self._ready, handle)
        return handle

    def call_at(
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self._loop, context)
        if self._ending is None:
            self._clock.after(max(0.0, when * 1000 - self._clock.now_ms), "call", self._ready, handle)
        return handle

    def call_later(
        self, delay: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if error is not None:
            raise error

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Nothing to do: `_ready` ignores a cancelled handle."""

    def _ready(self, handle: asyncio.Handle) -> None:
        if not handle.cancelled() and self._ending is None:
            self._runs(lambda: self._run_unless_ended(handle))

    def _run_unless_ended(self, handle: asyncio.Handle) -> None:
        if self._ending is None:
            self._run(handle)

    def _run(self, handle: asyncio.Handle) -> None:
        self._due_steps.pop(handle, None)
        if handle.cancelled():
            return
        outer = asyncio._get_running_loop()
        asyncio._set_running_loop(self._loop)
        try:
            handle._run()
        finally:
            asyncio._set_running_loop(outer)
