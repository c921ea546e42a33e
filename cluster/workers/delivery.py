"""Delivers the result of a function to the document, and calls `undo` if the document does not consume it.

    the reply to the answer                                   the ask    the worker
    success, or a flow has kept the answer                    closed     is done
    the handler failed, or the ask was closed before          closed     undoes the value
    invalid, too large, refused by the handler, or aborted    open       ends the ask with the reason, then undoes the value
    anything else, such as a frozen document                  open       holds the value and tries again, until the deadline

An aborted answer is not sent again, because three aborts freeze the document.

Invariant: a value is consumed or handed to `undo`, never both, unless the document has forgotten whether it took the value. A
value is undone only once its ask is closed or past its deadline: otherwise another attempt could deliver the same receipt after
the refund. A failed delivery never runs the function again.
"""

from __future__ import annotations

import enum
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final

from cluster.errors import (
    AnsweredError,
    AskClosed,
    BudgetExceeded,
    ClusterError,
    DocumentDeleted,
    HandlerRefused,
    InvalidPayload,
    OutcomeUnknown,
    Poisoned,
    TooLarge,
    UnknownDocument,
    UnknownSpace,
)
from cluster.workers.calls import call, traceback_of
from cluster.workers.functions import REASON_CHARACTERS_MAX, Ask, Backoff, Function, encoded
from cluster.workers.functions import Final as End
from cluster.workers.ledger import Entry
from cluster.workers.task_backend import Step, TaskBackend

CLOSED: Final = (AskClosed, DocumentDeleted, UnknownDocument, UnknownSpace)
"""The errors that say that an ask is not open. Asks end with their document."""
HOLD: Final = timedelta(minutes=5)
"""For this time, no other worker gets an ask whose result is held here. It bounds the delay if this process dies."""
REDELIVERY: Final = Backoff(first=1, most=30)


class Verdict(enum.Enum):
    """The meaning of a reply for the result that was sent. See the table above."""

    CONSUMED = enum.auto()
    FAILED = enum.auto()
    CLOSED = enum.auto()
    REJECTED = enum.auto()
    UNDECIDED = enum.auto()
    FORGOTTEN = enum.auto()


def verdict_of(error: ClusterError | None) -> Verdict:
    """Classify the reply to an answer."""
    if error is None or "kept" in error.details:
        return Verdict.CONSUMED
    if isinstance(error, CLOSED):
        return Verdict.CLOSED
    if isinstance(error, OutcomeUnknown):
        return Verdict.FORGOTTEN
    if isinstance(error, InvalidPayload | TooLarge | HandlerRefused | Poisoned):
        return Verdict.REJECTED
    if isinstance(error, BudgetExceeded) and error.details.get("limit") in BudgetExceeded.ABORTS:
        return Verdict.REJECTED
    return Verdict.FAILED if isinstance(error, AnsweredError) else Verdict.UNDECIDED


@dataclass(frozen=True, slots=True)
class Job:
    """An ask with the function that takes it. request: as the type of the function's parameter."""

    function: Function[..., Any]
    request: Any
    ask: Ask
    entry: Entry
    backend: TaskBackend

    def deferred(self, step: Step) -> Step:
        """Wrap a step that runs later, so that the ledger keeps the entry until then."""

        async def run() -> None:
            try:
                await step()
            finally:
                self.backend.ledger.release(self.ask)

        self.backend.ledger.acquire(self.ask)
        return run


class _Postponed(Exception):
    """The document cannot take the result now. The message says why."""


async def deliver(job: Job, value: Any, since: datetime | None = None) -> None:
    """Deliver the value that a function has returned, or undo it.

    since: when the attempt was abandoned, if it was. Other attempts may have answered since then.
    """
    try:
        answer = encoded(value)
    except Exception as error:
        await _settle(job, value, partial(_reject, job, f"the answer has no JSON form: {error}"))
    else:
        await _settle(job, value, partial(_answer, job, answer, since))


async def give_up(job: Job, reason: str, *, undoes: bool) -> None:
    """End an ask without an answer. undoes: whether failed attempts may have had an effect, so that `undo` gets None."""

    async def send() -> str:
        return reason if await _refuse(job, reason) else ""  # otherwise another attempt may have answered

    await _settle(job, None, send, undoes=undoes and job.function.undoes is not None)


async def _settle(job: Job, value: Any, send: Callable[[], Awaitable[str]], *, undoes: bool = True) -> None:
    """Repeat `send` until it decides or the deadline passes. send: returns why to undo the value; empty if not."""
    ask, backend = job.ask, job.backend

    async def step(number: int) -> None:
        try:
            why = await send()
            backend.finish(ask)
        except Exception as error:  # an unexpected error must not lose the value either
            why = str(error) if isinstance(error, _Postponed) else repr(error)
            backend.give_back(ask, HOLD)  # a lease would take the place of an ask of another document
            if (left := ask.deadline - backend.now()) > timedelta():
                if number == 1:
                    backend.told(f"{job.function.name} holds its result for question {ask.id} of {ask.document}: {why}")
                pause = timedelta(seconds=REDELIVERY.pause_s(number, backend.draw()))
                backend.later(min(pause, left), job.deferred(partial(step, number + 1)))
                return
        job.entry.deliveries -= 1
        if why and undoes:
            await _undo(job, value, why, 1)

    job.entry.deliveries += 1
    await step(1)


async def _answer(job: Job, answer: bytes, since: datetime | None) -> str:
    """Send an answer. Returns why it does not count; empty if it does, or may. Raises _Postponed."""
    ask, entry, backend = job.ask, job.entry, job.backend
    error = AskClosed() if entry.closed else await backend.answer(job.function.principal, ask, answer, since or backend.now())
    verdict = verdict_of(error)
    if error is None or verdict is Verdict.CONSUMED:
        entry.closed, entry.consumed = True, answer
        return ""
    match verdict:
        case Verdict.CLOSED:
            return "" if answer == entry.consumed else "the question was closed"
        case Verdict.FAILED:
            entry.closed = True
            return error.message
        case Verdict.REJECTED if isinstance(error, HandlerRefused):
            why = error.details.get("name") or error.message
            await _refuse(job, why)
            return why
        case Verdict.REJECTED:
            return await _reject(job, error.message)
        case Verdict.FORGOTTEN:  # undoing it might take back what the document counts on
            shown = answer[:200].decode(errors="replace")
            backend.told(f"it is unknown whether {ask.document} took {shown} for question {ask.id}, so nothing is undone")
            return ""
    raise _Postponed(error.message)


async def _reject(job: Job, cause: str) -> str:
    """End an ask whose answer cannot be delivered. Returns the reason. Raises _Postponed."""
    reason = f"the answer could not be delivered: {cause}"
    await _refuse(job, reason)
    job.backend.told(f"{job.function.name} succeeded for {job.ask.document}, but {reason}")
    return reason


async def _refuse(job: Job, reason: str) -> bool:
    """End an ask without an answer. Returns False if it was closed before, or may have been. Raises _Postponed."""
    text = reason[:REASON_CHARACTERS_MAX].encode(errors="replace").decode()
    error = await job.backend.refuse(job.function.principal, job.ask, text)
    verdict = verdict_of(error)
    # A handler can refuse an answer, but not the end of an ask.
    if error is None or verdict in (Verdict.CONSUMED, Verdict.FAILED) or isinstance(error, HandlerRefused):
        job.entry.closed = True
        return True
    if verdict in (Verdict.CLOSED, Verdict.FORGOTTEN):
        return False
    raise _Postponed(f"{reason}, and the question cannot be ended: {error.message}")


async def _undo(job: Job, value: Any, why: str, number: int) -> None:
    """Call `undo` until it succeeds. number: of the call."""
    if (pause := await try_undo(job, value, why, number)) is not None:
        job.backend.later(pause, job.deferred(partial(_undo, job, value, why, number + 1)))


async def try_undo(job: Job, value: Any, why: str, number: int) -> timedelta | None:
    """Call `undo` once. Returns the pause before the next call; None if there is none. number: of the call."""
    function, document, backend = job.function, job.ask.document, job.backend
    if function.undoes is None:
        backend.told(f"{function.name}: the answer to {document} did not count, and nothing undoes it: {why}")
        return None
    try:
        await call(function.undoes, (value, job.request, job.ask), function.timeout)
    except End as end:
        backend.told(f"{function.name}: what it did for {document} is not undone: {end}")
    except Exception as error:
        pause = timedelta(seconds=function.retry.pause_s(number, backend.draw()))
        again = f"attempt {number}, again in {pause.total_seconds():.1f} s"
        backend.told(f"{function.name}: what it did for {document} is not undone yet, {again}\n{traceback_of(error)}")
        return pause
    return None
