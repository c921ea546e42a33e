"""Calls a worker function with a timeout.

Python cannot stop a thread, so a synchronous function that exceeds its timeout is abandoned: the caller continues, and can
still collect the result later.
"""

from __future__ import annotations

import asyncio
import contextvars
import importlib
import inspect
import os
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import Future
from datetime import timedelta
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Final, NamedTuple

_PACKAGE: Final = str(Path(__file__).parents[1]) + os.sep
_NOT_THE_AUTHORS: Final = (_PACKAGE, asyncio.__file__.rpartition(os.sep)[0], importlib.__file__, "<frozen")


class ThreadOutcome(NamedTuple):
    """The outcome of a function that ran in a thread.

    error: the exception that it raised, or None if it returned `value`.
    """

    value: Any = None
    error: BaseException | None = None

    def unwrap(self) -> Any:
        """Return the value, or raise the error."""
        if self.error is not None:
            raise self.error
        return self.value


class Abandoned(TimeoutError):
    """Raised when a worker function exceeds its timeout, cannot be cancelled, and is left running.

    thread: a future that completes if the function ever finishes.
    """

    def __init__(self, message: str, thread: Future[ThreadOutcome]) -> None:
        super().__init__(message)
        self.thread = thread


async def call(function: Callable[..., Any], arguments: tuple[Any, ...], limit: timedelta) -> Any:
    """Call a worker function, in a thread unless it is `async`. Propagates its exceptions, or raises TimeoutError.

    If the thread returns an awaitable, as a plain decorator around an `async` function does, it is awaited here.
    """
    limit_s = limit.total_seconds()
    cause = f"after {limit_s:g} s because of `timeout` or the ask's deadline"
    ends_s = asyncio.get_running_loop().time() + limit_s
    try:
        if inspect.iscoroutinefunction(function):
            result = function(*arguments)
        else:
            thread = _start(partial(function, *arguments))
            if not await wait_for_thread(thread, limit_s):
                raise Abandoned(f"the call was abandoned {cause}; its thread cannot be stopped", thread)
            result = thread.result().unwrap()
        if not inspect.isawaitable(result):
            return result

        try:
            async with asyncio.timeout_at(ends_s) as attempt:
                return await result
        except TimeoutError as error:
            if attempt.expired():
                raise TimeoutError(f"stopped {cause}") from error
            raise
    except SystemExit as error:
        raise RuntimeError(f"the function tried to exit the process: {error!r}") from error
    except asyncio.CancelledError as error:
        task = asyncio.current_task()
        if task is None or task.cancelling():
            raise
        raise RuntimeError("an operation that the function awaited was cancelled") from error


async def wait_for_thread(outcome: Future[ThreadOutcome], timeout_s: float | None) -> bool:
    """Return whether another thread has its outcome within this time."""
    waiting = asyncio.wrap_future(outcome)
    try:
        await asyncio.wait([waiting], timeout=timeout_s)
    finally:
        waiting.cancel()
    return outcome.done()


class FunctionThread(threading.Thread):
    """The thread of a synchronous worker function."""


def _start(function: Callable[[], Any]) -> Future[ThreadOutcome]:
    """Run a function in a daemon thread, which does not keep the process from exiting."""
    thread: Future[ThreadOutcome] = Future()
    thread.set_running_or_notify_cancel()

    def run() -> None:
        try:
            ended = ThreadOutcome(function())
        except BaseException as error:  # re-raised by `call`
            ended = ThreadOutcome(error=error)
        thread.set_result(ended)

    FunctionThread(target=contextvars.copy_context().run, args=(run,), daemon=True).start()
    return thread


def traceback_of(error: BaseException) -> str:
    """Format a traceback, starting at the first frame of user code. Without such a frame, only the message is included."""
    frames: TracebackType | None = error.__traceback__
    while frames is not None and frames.tb_frame.f_code.co_filename.startswith(_NOT_THE_AUTHORS):
        frames = frames.tb_next
    return "".join(traceback.format_exception(type(error), error, frames)).rstrip()
