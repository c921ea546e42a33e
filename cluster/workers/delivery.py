"""Delivers a function's result to the document, and calls `undo` if the document does not consume it.

    the reply to the answer                                   the ask    the worker
    success, or a flow has retained the answer                closed     is done
    the handler failed, or the ask was already closed         closed     undoes the value
    invalid, too large, refused by the handler, or aborted    open       closes the ask with the reason, then undoes the value
    anything else, such as a frozen document                  open       keeps the value and retries until the deadline

An aborted answer is not resent, because three aborts freeze the document.

Invariant: a value is either consumed or passed to `undo`, never both, unless the document no longer knows whether it consumed
the value. A value is undone only once its ask is closed or past its deadline; otherwise another attempt could deliver the same
receipt after the refund. A failed delivery never reruns the function.
"""

from __future__ import annotations

import enum
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final

from cluster.documents import sent_values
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
    UploadLost,
)
from cluster.workers.calls import traceback_of
from cluster.workers.functions import REASON_CHARACTERS_MAX, Ask, Backoff, Function, with_client
from cluster.workers.functions import Final as End
from cluster.workers.ledger import Entry
from cluster.workers.task_backend import Step, TaskBackend

CLOSED: Final = (AskClosed, DocumentDeleted, UnknownDocument, UnknownSpace)
"""The errors that mean that an ask is not open. Deleting a document closes its asks."""
HOLD: Final = timedelta(minutes=5)
"""How long an ask is withheld from other workers while its result awaits delivery. It bounds the delay if this process dies."""
REDELIVERY: Final = Backoff(first=1, most=30)


class AnswerResult(enum.Enum):
    """The classification of a document's reply to a worker's answer, which determines what the worker does next.

    The module docstring lists the action for each case.
    """

    CONSUMED = enum.auto()
    FAILED = enum.auto()
    CLOSED = enum.auto()
    REJECTED = enum.auto()
    UNDECIDED = enum.auto()
    FORGOTTEN = enum.auto()


def answer_result(error: ClusterError | None) -> AnswerResult:
    """Classify the reply to an answer."""
    if error is None or "kept" in error.details:
        return AnswerResult.CONSUMED
    if isinstance(error, CLOSED):
        return AnswerResult.CLOSED
    if isinstance(error, OutcomeUnknown):
        return AnswerResult.FORGOTTEN
    if isinstance(error, InvalidPayload | TooLarge | HandlerRefused | Poisoned | UploadLost):
        return AnswerResult.REJECTED
    if isinstance(error, BudgetExceeded) and error.details.get("limit") in BudgetExceeded.ABORTS:
        return AnswerResult.REJECTED
    return AnswerResult.FAILED if isinstance(error, AnsweredError) else AnswerResult.UNDECIDED


@dataclass(frozen=True, slots=True)
class Job:
    """An ask in progress, together with the worker function that handles it.

    request: the request, converted to the type of the function's parameter.
    """

    function: Function[..., Any]
    request: Any
    ask: Ask
    entry: Entry
    backend: TaskBackend

    def ask_with_client(self) -> Ask:
        """Return the ask to pass to the worker function or its `undo`."""
        return with_client(self.ask, partial(self.backend.client, self.function.principal))

    def wrap_deferred(self, step: Step) -> Step:
        """Wrap a step that runs later, so that the ledger keeps the entry until then."""

        async def run() -> None:
            try:
                await step()
            finally:
                self.backend.ledger.release(self.ask)

        self.backend.ledger.acquire(self.ask)
        return run


class _Postponed(Exception):
    """Raised when a document temporarily cannot accept a worker's result. The message gives the reason."""


async def deliver(job: Job, value: Any, since: datetime | None = None) -> None:
    """Deliver a function's return value, or undo it.

    since: when the attempt was abandoned, if it was. Other attempts may have answered since then.
    """
    try:
        answer = sent_values.encode(value)
    except Exception as error:
        await _settle(job, value, partial(_reject, job, f"the answer has no JSON form: {error}"))
    else:
        await _settle(job, value, partial(_answer, job, answer, since))


async def give_up(job: Job, reason: str, *, undoes: bool) -> None:
    """Close an ask without an answer.

    undoes: whether to call `undo` with None, because failed attempts may have had effects.
    """

    undoes = undoes and job.function.undoes is not None

    async def send() -> str:
        if await _refuse(job, reason):
            return reason
        if undoes:
            closed = f"ask {job.ask.id} of {job.ask.document} was already closed, perhaps by another attempt's answer"
            job.backend.report(f"{job.function.name} does not undo its failed attempts: {closed}")
        return ""

    await _settle(job, None, send, undoes=undoes)


async def _settle(job: Job, value: Any, send: Callable[[], Awaitable[str]], *, undoes: bool = True) -> None:
    """Retry `send` until it succeeds or the deadline passes. send: returns the reason to undo the value, or an empty string."""
    ask = job.ask
    backend = job.backend

    async def step(number: int) -> None:
        try:
            why = await send()
            backend.finish(ask)
        except Exception as error:  # an unexpected error must not lose the value either
            why = str(error) if isinstance(error, _Postponed) else repr(error)
            backend.give_back(ask, HOLD)  # holding the lease would occupy a slot that other documents' asks need
            if (left := ask.deadline - backend.now()) > timedelta():
                if number == 1:
                    backend.report(f"{job.function.name} will retry delivery for ask {ask.id} of {ask.document}: {why}")
                pause = timedelta(seconds=REDELIVERY.pause_s(number, backend.draw()))
                backend.later(min(pause, left), job.wrap_deferred(partial(step, number + 1)))
                return

        job.entry.deliveries -= 1
        if why and undoes:
            await _undo(job, value, why, 1)

    job.entry.deliveries += 1
    await step(1)


async def _answer(job: Job, answer: bytes, since: datetime | None) -> str:
    """Send an answer. Returns why it was not consumed, or an empty string if it was or may have been. Raises _Postponed."""
    ask = job.ask
    entry = job.entry
    backend = job.backend
    error = AskClosed() if entry.closed else await backend.answer(job.function.principal, ask, answer, since or backend.now())
    result = answer_result(error)
    if error is None or result is AnswerResult.CONSUMED:
        entry.closed = True
        entry.consumed = answer
        return ""

    match result:
        case AnswerResult.CLOSED:
            return "" if answer == entry.consumed else "the ask was already closed"
        case AnswerResult.FAILED:
            entry.closed = True
            return error.message
        case AnswerResult.REJECTED if isinstance(error, HandlerRefused):
            why = error.details.get("name") or error.message
            await _refuse(job, why)
            return why
        case AnswerResult.REJECTED:
            return await _reject(job, error.message)
        case AnswerResult.FORGOTTEN:  # the document may rely on the answer, so undoing it is unsafe
            shown = answer[:200].decode(errors="replace")
            backend.report(f"it is unknown whether {ask.document} accepted {shown} for ask {ask.id}, so it is not undone")
            return ""
    raise _Postponed(error.message)


async def _reject(job: Job, cause: str) -> str:
    """Close an ask whose answer cannot be delivered, and return the reason. Raises _Postponed."""
    reason = f"the answer could not be delivered: {cause}"
    await _refuse(job, reason)
    job.backend.report(f"{job.function.name} succeeded for {job.ask.document}, but {reason}")
    return reason


async def _refuse(job: Job, reason: str) -> bool:
    """Close an ask without an answer. Returns False if it was already closed, or may have been. Raises _Postponed."""
    text = reason[:REASON_CHARACTERS_MAX].encode(errors="replace").decode()
    error = await job.backend.refuse(job.function.principal, job.ask, text)
    result = answer_result(error)
    # A handler can refuse an answer, but cannot prevent an ask from being closed.
    if error is None or result in (AnswerResult.CONSUMED, AnswerResult.FAILED) or isinstance(error, HandlerRefused):
        job.entry.closed = True
        return True
    if result in (AnswerResult.CLOSED, AnswerResult.FORGOTTEN):
        return False
    raise _Postponed(f"{reason}, and the ask cannot be closed: {error.message}")


async def _undo(job: Job, value: Any, why: str, number: int) -> None:
    """Retry `undo` until it succeeds. number: the attempt number."""
    if (pause := await try_undo(job, value, why, number)) is not None:
        job.backend.later(pause, job.wrap_deferred(partial(_undo, job, value, why, number + 1)))


async def try_undo(job: Job, value: Any, why: str, number: int) -> timedelta | None:
    """Call `undo` once. Returns the delay before a retry, or None if none is needed. number: the attempt number."""
    function = job.function
    document = job.ask.document
    backend = job.backend
    if function.undoes is None:
        backend.report(f"{function.name}: the answer to {document} was not applied, and there is no undo function: {why}")
        return None
    try:
        await backend.call(function.undoes, (value, job.request, job.ask_with_client()), function.timeout)
    except End as end:
        backend.report(f"{function.name}: undo failed permanently for {document}: {end}")
    except Exception as error:
        pause = timedelta(seconds=function.retry.pause_s(number, backend.draw()))
        again = f"attempt {number}, retrying in {pause.total_seconds():.1f} s"
        backend.report(f"{function.name}: undo failed for {document}, {again}\n{traceback_of(error)}")
        return pause
    return None
