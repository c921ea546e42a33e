"""One attempt at an ask: select the function, call it, and pass its result to `delivery`.

Invariant: a function is retried only if it fails or times out. A value that it returns after its timeout is delivered like any
other: the document consumes it if the ask is still open, and otherwise it is passed to `undo`.

An attempt that was lost with its process counts as failed only if it ran alone. Otherwise another ask may have caused the
crash.
"""

from __future__ import annotations

import inspect
from collections.abc import Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from datetime import datetime, timedelta
from operator import itemgetter
from typing import Any, Final

from cluster.documents.runtime import UNDO_PREFIX
from cluster.workers.calls import Abandoned, ThreadOutcome, traceback_of
from cluster.workers.delivery import Job, deliver, give_up
from cluster.workers.functions import Ask, Function
from cluster.workers.functions import Final as End
from cluster.workers.task_backend import TaskBackend
from cluster.workers.undo_asks import undo_dropped

SHARE: Final = 0.9
"""The fraction of an ask's remaining time that an attempt may use, which leaves time to report the outcome."""
UNKNOWN_AGAIN: Final = timedelta(seconds=30)
"""The delay before an ask that matches no function is dispatched again, possibly to a worker with newer code."""
ABANDONED_MAX: Final = 200
"""Once this many threads of a function are stuck, its attempts fail immediately, so that other functions still get threads."""
ALONE_AFTER: Final = 2
"""An ask that has lost this many attempts runs alone in its process (see `cluster.client.worker_slots`)."""
CRASHED: Final = "the worker's process ended while it was running only this ask"


@dataclass(frozen=True, slots=True)
class DispatchedAsk:
    """An ask that was dispatched to this worker, together with its request.

    request: the request in JSON form.
    age: the time since the first attempt began, as far as the cluster knows.
    lost, interrupted: see `LeasedAsk` in documents.proto.
    """

    ask: Ask
    request: Any
    age: timedelta = timedelta()
    lost: int = 0
    interrupted: bool = False

    @property
    def has_crashed(self) -> bool:
        """Whether the last attempt ran alone and was lost, so that the retry policy must be applied in place of an attempt."""
        return self.interrupted and self.lost > ALONE_AFTER


def choose_function(functions: Sequence[Function[..., Any]], request: Any) -> tuple[Function[..., Any], Any] | None:
    """Return the function that best matches a request, and the request converted to its type. None if no function matches."""
    found: list[tuple[int, int, Function[..., Any], Any]] = []
    for function in functions:
        try:
            found.append((function.takes.lacks(request), len(found), function, function.takes.read(request)))
        except (TypeError, ValueError):
            continue
    return min(found, key=itemgetter(0, 1))[2:] if found else None


async def attempt(functions: Sequence[Function[..., Any]], question: DispatchedAsk, backend: TaskBackend) -> None:
    """Make one attempt at an ask, and then deliver the result, schedule a retry, or give up."""
    ask = question.ask
    is_undo = ask.id.startswith(UNDO_PREFIX)
    request = question.request["request"] if is_undo else question.request
    found = choose_function(functions, request)
    if found is None:
        names = ", ".join(f"{function.name} takes {function.takes.name}" for function in functions)
        if withheld := next(filter(None, (function.takes.withheld(request) for function in functions)), ""):
            names += f"\n{withheld} is not public: ask with disclose=True, or take a record without that field"
        backend.report(f"no worker function accepts the request from {ask.document}: {str(question.request)[:200]}\n{names}")
        backend.give_back(ask, UNKNOWN_AGAIN)
        return

    entry = backend.ledger.acquire(ask)
    try:
        if entry.running:
            return
        if entry.closed:
            backend.finish(ask)
        elif entry.deliveries:
            return  # this is a duplicate dispatch, and the delivery in progress releases the ask
        elif question.has_crashed:
            age = None if is_undo else question.age
            await _handle_failure(Job(*found, ask, entry, backend), CRASHED, ask.attempt - 1, question.lost, age)
        elif is_undo:
            with entry.call():
                await undo_dropped(Job(*found, ask, entry, backend), question.request["value"])
        else:
            await _attempt(Job(*found, ask, entry, backend), question.age)
    finally:
        backend.ledger.release(ask)


async def _attempt(job: Job, age: timedelta) -> None:
    began = job.backend.now()
    try:
        with job.entry.call():
            value = await _run(job, min(job.function.timeout, (job.ask.deadline - began) * SHARE))
    except End as end:
        await give_up(job, str(end) or "there is no answer", undoes=False)
    except Exception as error:
        cause = traceback_of(error)
        number = job.ask.attempt
        if (late_s := (began - job.ask.deadline).total_seconds()) >= 1:
            cause += (
                f"\nthe ask had expired {late_s:.0f} s earlier by the local clock; check whether this machine's clock is ahead"
            )
        await _handle_failure(job, cause, number, number, age + (job.backend.now() - began))
    else:
        await deliver(job, value)


async def _run(job: Job, limit: timedelta) -> Any:
    """Call the function. Propagates the errors of `call`."""
    function = job.function
    if job.backend.ledger.abandoned[function.name] >= ABANDONED_MAX:
        raise RuntimeError(
            f"{ABANDONED_MAX} earlier calls of this function are still stuck: set a timeout on the requests that it makes"
        )
    try:
        return await job.backend.call(function.function, function.arguments(job.request, job.ask_with_client()), limit)
    except Abandoned as abandoned:
        _await_late(job, abandoned.thread, job.backend.now())
        raise


def _await_late(job: Job, thread: Future[ThreadOutcome], since: datetime) -> None:
    """Deliver the value of an abandoned thread, if it ever returns one."""
    abandoned = job.backend.ledger.abandoned
    name = job.function.name

    async def on_thread_done() -> None:
        abandoned[name] -= 1
        value, error = thread.result()
        if isinstance(error, Abandoned):  # first its event loop was blocked, and now its thread is still running
            _await_late(job, error.thread, since)
        elif inspect.iscoroutine(value):  # a decorator used up the time, so the function never began
            value.close()
        elif error is None:
            await deliver(job, value, since)

    abandoned[name] += 1
    job.backend.when_done(thread, job.wrap_deferred(on_thread_done))


async def _handle_failure(job: Job, cause: str, number: int, failures: int, age: timedelta | None) -> None:
    """Report that the attempt `number` has failed, and schedule a retry or close the ask.

    failures: the count that determines the backoff. A crash takes two dispatches, so it can be lower than `number`.
    age: the ask's age, or None for an undo ask, which is never given up.
    """
    function = job.function
    ask = job.ask
    backend = job.backend
    pause = function.pause(failures, age, backend.draw())
    if pause is not None and age is not None and pause >= ask.deadline - backend.now():
        pause = None
    again = "no more attempts" if pause is None else f"retrying in {pause.total_seconds():.1f} s"
    backend.report(f"{function.name} failed for {ask.document}, attempt {number}, {again}\n{cause}")
    if pause is None:
        await give_up(job, f"no answer after {number} attempts", undoes=True)
    else:
        backend.give_back(ask, pause)
