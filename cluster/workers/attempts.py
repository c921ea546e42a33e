"""One attempt to answer a question: call the function, answer, and undo what did not count.

A `Desk` has the questions, and the time. So the same code runs beside a cluster, in `moot dev`, and in tests with a simulated
time.

Invariant: a question is answered, ended, or given back. An answer that did not count is undone until that succeeds. One that
counts is never undone, whoever gave it.
"""

from __future__ import annotations

import asyncio
import contextvars
import importlib
import inspect
import os
import threading
import traceback
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from operator import itemgetter
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Protocol

from cluster.workers.functions import REASON_CHARACTERS_MAX, Ask, Function, encoded
from cluster.workers.functions import Final as End

SHARE: Final = 0.9
"""Of the time for which a document waits. An attempt ends before that, so that it is known how the question ended."""
_PACKAGE: Final = str(Path(__file__).parents[1]) + os.sep
_NOT_THE_AUTHORS: Final = (_PACKAGE, asyncio.__file__.rpartition(os.sep)[0], importlib.__file__, "<frozen")
UNKNOWN_AGAIN: Final = timedelta(seconds=30)
"""A question that no function takes is given back for this time. A worker with newer code may come."""


@dataclass(frozen=True, slots=True)
class Question:
    """request: as JSON. age: the time since the first attempt began, as far as the cluster knows."""

    ask: Ask
    request: Any
    age: timedelta = timedelta()


class Desk(Protocol):
    """Where questions come from and answers go."""

    def now(self) -> datetime:
        """The time by which questions end."""
        ...

    def draw(self) -> float:
        """A random number in [0, 1)."""
        ...

    async def answer(self, ask: Ask, answer: bytes) -> str:
        """Answer a question. Returns why the answer does not count; empty if it does, also if the same answer was taken before.
        Raises ClusterError, for example InvalidPayload, if the question is still open.
        """
        ...

    async def refuse(self, ask: Ask, reason: str) -> bool:
        """End a question without an answer. Returns False if it was closed before, or may have been. Raises ClusterError."""
        ...

    def give_back(self, ask: Ask, after: timedelta) -> None:
        """Let somebody try again after this time."""
        ...

    def later(self, after: timedelta, step: Callable[[], Awaitable[None]]) -> None:
        """Take a step after this time."""
        ...

    def told(self, text: str) -> None:
        """Tell who runs the functions that something has failed."""
        ...


def chosen(functions: Sequence[Function[..., Any]], request: Any) -> tuple[Function[..., Any], Any] | None:
    """The function that takes a request, and the request as its type. None if there is none."""
    found: list[tuple[int, int, Function[..., Any], Any]] = []
    for function in functions:
        try:
            found.append((function.takes.lacks(request), len(found), function, function.takes.read(request)))
        except (TypeError, ValueError):
            continue
    return min(found, key=itemgetter(0, 1))[2:] if found else None


async def attempt(functions: Sequence[Function[..., Any]], question: Question, desk: Desk) -> None:
    """Let the function that takes a question answer it, or see to what comes next."""
    ask = question.ask
    found = chosen(functions, question.request)
    if found is None:
        names = ", ".join(f"{function.name} takes {function.takes.name}" for function in functions)
        desk.told(f"no function takes what {ask.document} asks: {str(question.request)[:200]}\n{names}")
        desk.give_back(ask, UNKNOWN_AGAIN)
        return
    function, request = found
    began, left = desk.now(), ask.deadline - desk.now()
    try:
        answer = await call(function.function, function.arguments(request, ask), min(function.timeout, left * SHARE))
        why = await desk.answer(ask, encoded(answer))
    except End as end:
        await _end(function, ask, str(end) or "there is no answer", desk)
    except Exception as error:
        age, left = question.age + (desk.now() - began), ask.deadline - desk.now()
        pause = function.pause(ask.attempt, age, desk.draw())
        last = pause is None or pause >= left
        again = "no more attempts" if pause is None or last else f"again in {pause.total_seconds():.1f} s"
        if (late_s := (began - ask.deadline).total_seconds()) >= 1:
            again += f": by the clock here the question had ended {late_s:.0f} s before. Is the clock of this machine ahead?"
        desk.told(f"{function.name} failed for {ask.document}, attempt {ask.attempt}, {again}\n{traceback_of(error)}")
        if pause is not None and not last:
            desk.give_back(ask, pause)
        elif await _end(function, ask, f"no answer after {ask.attempt} attempts", desk) and function.undoes is not None:
            await _undo(function, (None, request, ask), "", 1, desk)
    else:
        if why:
            await _undo(function, (answer, request, ask), why, 1, desk)


async def _end(function: Function[..., Any], ask: Ask, reason: str, desk: Desk) -> bool:
    """End a question without an answer. Returns whether that did it: somebody else may have answered."""
    try:
        return await desk.refuse(ask, reason[:REASON_CHARACTERS_MAX])
    except Exception as error:
        desk.told(f"{function.name} cannot tell {ask.document} that there is no answer\n{traceback_of(error)}")
        desk.give_back(ask, UNKNOWN_AGAIN)
        return False


async def _undo(function: Function[..., Any], arguments: tuple[Any, Any, Ask], why: str, number: int, desk: Desk) -> None:
    """Undo an answer that did not count, or what attempts without one may have done. number: of the attempt."""
    ask = arguments[2]
    if function.undoes is None:
        desk.told(f"{function.name}: the answer to {ask.document} did not count, and nothing undoes it: {why}")
        return
    try:
        await call(function.undoes, arguments, function.timeout)
    except End as end:
        desk.told(f"{function.name}: what it did for {ask.document} is not undone: {end}")
    except Exception as error:
        pause = timedelta(seconds=function.retry.pause_s(number, desk.draw()))
        again = f"attempt {number}, again in {pause.total_seconds():.1f} s"
        desk.told(f"{function.name}: what it did for {ask.document} is not undone yet, {again}\n{traceback_of(error)}")
        desk.later(pause, partial(_undo, function, arguments, why, number + 1, desk))


async def call(function: Callable[..., Any], arguments: tuple[Any, ...], limit: timedelta) -> Any:
    """Call an author's function; one that is not `async` in a thread, which nobody can stop. Raises what it raises, or
    TimeoutError.
    """
    try:
        if not inspect.iscoroutinefunction(function):
            return await _in_thread(partial(function, *arguments))
        try:
            async with asyncio.timeout(limit.total_seconds()) as attempt:
                return await function(*arguments)
        except TimeoutError as error:
            if attempt.expired():
                raise TimeoutError(
                    f"stopped after {limit.total_seconds():g} s, by `timeout` or the end of the question"
                ) from error
            raise
    except SystemExit as error:
        raise RuntimeError(f"the function wanted to end the process: {error!r}") from error
    except asyncio.CancelledError as error:
        task = asyncio.current_task()
        if task is None or task.cancelling():
            raise
        raise RuntimeError("something that the function waited for was cancelled") from error


async def _in_thread(call: Callable[[], Any]) -> Any:
    """Run a call in a thread of its own, which does not keep the process from ending."""
    loop, ended = asyncio.get_running_loop(), asyncio.Event()
    result: list[Any] = []
    failure: list[BaseException] = []

    def run() -> None:
        try:
            result.append(call())
        except BaseException as error:  # it is raised where the function was called
            failure.append(error)
        if not loop.is_closed():
            loop.call_soon_threadsafe(ended.set)

    threading.Thread(target=contextvars.copy_context().run, args=(run,), daemon=True).start()
    await ended.wait()
    if failure:
        raise failure[0]
    return result[0]


def traceback_of(error: BaseException) -> str:
    """The traceback from the author's first line on. Without such a line, only what is wrong."""
    frames: TracebackType | None = error.__traceback__
    while frames is not None and frames.tb_frame.f_code.co_filename.startswith(_NOT_THE_AUTHORS):
        frames = frames.tb_next
    return "".join(traceback.format_exception(type(error), error, frames)).rstrip()
