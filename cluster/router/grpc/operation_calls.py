"""The course of a unary gRPC call that maps to one operation, in DocumentService and in the typed services.

The first attempt needs no task. A call gets one only for a failure, a large reply, or a gateway that is at its limit.
"""

from __future__ import annotations

import sys
from abc import ABC, abstractmethod
from functools import partial
from itertools import groupby

from cluster.foundation.http2.server.call import Call
from cluster.foundation.session.operations import Failure, Operation, Reply
from cluster.router.sessions.unary import Attempt, UnaryCalls


class Responder(ABC):
    """Converts the results of one method's operations to responses.

    inline_bytes_max: the size up to which `encode` may convert any reply within a turn of the node core.
    """

    inline_bytes_max = sys.maxsize

    @abstractmethod
    def encode(self, operation: Operation, reply: Reply) -> bytes:
        """Encode the response to a successful operation."""

    def is_slow(self, reply: Reply) -> bool:
        """Whether a reply above `inline_bytes_max` takes too long for `encode`."""
        return True

    async def encode_large(self, operation: Operation, reply: Reply) -> bytes:
        """Like `encode`, for a slow reply."""
        return self.encode(operation, reply)

    @abstractmethod
    def reject(self, call: Call, operation: Operation, failure: Failure) -> None:
        """End a call whose operation has failed."""

    @abstractmethod
    def fail(self, call: Call, error: Exception) -> None:
        """End a call with an error that arose in the gateway."""


Accepted = list[tuple[Responder, Call, Operation]]
"""Calls whose requests were valid and permitted."""


def start_calls(unary: UnaryCalls, accepted: Accepted) -> None:
    """Start the operations of some calls, and end each call when its result is known."""
    if not unary.is_traced:
        _start_alike(unary, accepted, "")
        return
    for parent, alike in groupby(accepted, lambda each: unary.traceparent_of(each[1].headers.items())):
        _start_alike(unary, list(alike), parent)


def _start_alike(unary: UnaryCalls, accepted: Accepted, parent: str) -> None:
    operations = [operation for _, _, operation in accepted]
    remaining_ms = [call.remaining_ms for _, call, _ in accepted]
    started = unary.start_all(operations, remaining_ms, accepted, partial(_on_first_replies, unary), parent)
    for responder, call, operation in accepted[started:]:
        call.go_on(run_call(unary, responder, call, operation))


def _on_first_replies(unary: UnaryCalls, attempts: list[Attempt]) -> None:
    for attempt in attempts:
        responder, call, operation = attempt.context
        reply = attempt.reply
        if reply.failure is not None or (len(reply.payload) > responder.inline_bytes_max and responder.is_slow(reply)):
            call.go_on(run_call(unary, responder, call, operation, reply, attempt.began))
            continue
        try:
            call.answer(responder.encode(operation, reply))
        except Exception as error:  # this runs within a turn of the node core, where an exception is fatal
            responder.fail(call, error)


async def run_call(
    unary: UnaryCalls,
    responder: Responder,
    call: Call,
    operation: Operation,
    first: Reply | None = None,
    began: float | None = None,
) -> None:
    """Run a call's operation and end the call. first, began: as for `UnaryCalls.run`."""
    try:
        result = await unary.run(operation, call.remaining_ms, first, began, parent=unary.traceparent_of(call.headers.items()))
        if isinstance(result, Failure):
            responder.reject(call, operation, result)
        elif len(result.payload) > responder.inline_bytes_max and responder.is_slow(result):
            call.answer(await responder.encode_large(operation, result))
        else:
            call.answer(responder.encode(operation, result))
    except Exception as error:
        responder.fail(call, error)
