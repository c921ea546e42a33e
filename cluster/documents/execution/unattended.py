"""Defines which failures nobody retries, what withdraws one, and how an operator's repeat makes its call.

    Kind        What failed                                        A repeat
    alarm       an @on.alarm handler                               calls it with the same arguments
    answer      an @on.answer handler, for an answer, a timeout    calls it with the same value
                or the result of a sent message
    disconnect  @on.disconnect                                     calls it for the same connection
    link        an @on.link handler                                calls the source's handlers, which read its current value
    message     a sent message without `then`, which its target    sends it again, without a timeout
                did not accept or failed to run
    unknown     a sent message that may or may not have run        needs the outcome from the operator (`with_outcome`)

The next firing of a repeating alarm, or the next update of a link, counts as a retry and replaces the failure.

Other failures leave work that is retried anyway. A flow keeps its input, a refused answer leaves its ask open, an aborted
command stays pending, and a client or a `then` handler hears of the failure of its message. A message that was withdrawn or
timed out must not run later.

Invariant: whatever would cancel or replace the work if it were still pending also withdraws its failure.
"""

from __future__ import annotations

from collections.abc import Container
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from cluster.documents import canonical_json
from cluster.documents.declaration.channels import Channel
from cluster.documents.handlers.context import Command
from cluster.documents.handlers.outbox import MADE_ID, DeliveryResult, Sent
from cluster.documents.meter import METER
from cluster.documents.runtime import LOST, SENT_CHANNEL, Call, Code, Invocation, Settings, Withdrawals
from cluster.documents.state.values.blob import uploads_in
from cluster.documents.stored_formats.rules import RESENT_IDS
from cluster.errors import InvalidRequest
from cluster.ids import DocumentId, Principal, check_channel

if TYPE_CHECKING:
    from cluster.documents.api.document import Document
    from cluster.documents.declaration.declaration import Declaration
    from cluster.documents.handlers.outbox import DocumentOutbox

ALARM: Final = "alarm"
ANSWER: Final = "answer"
DISCONNECT: Final = "disconnect"
LINK: Final = "link"
MESSAGE: Final = "message"
UNKNOWN: Final = "unknown"
"""The kinds of `Call`. They are stored in checkpoints and histories."""
_KINDS: Final = (ALARM, ANSWER, DISCONNECT, LINK, MESSAGE, UNKNOWN)
_LIMITS: Final = Settings()
_DEPTH_MAX: Final = 128
"""Handlers may build arguments that are nested more deeply than those of clients."""


def handler_call(kind: str, run: Invocation, cause: str, refused: str) -> Call:
    """Return the call of a handler that was invoked with `run`."""
    return Call(kind, run.channel, str(run.sender), cause, run.payload.decode(), refused)


def lost_message(id: str, sent: Sent, conclusion: DeliveryResult, invocation: Invocation) -> Call | None:
    """Return the call that sends a message again, if it has had no effect and no handler hears of that."""
    if sent.then or not sent.channel or conclusion.code in (Code.OK, LOST) or conclusion.is_withdrawal:
        return None
    return _message_call(MESSAGE, id, sent, invocation)


def unknown_message(id: str, sent: Sent, invocation: Invocation, awaited: Container[str]) -> Call | None:
    """Return the call for a message with an unknown outcome, unless it was cancelled and nothing waits for its result.

    awaited: the IDs that flows await.
    """
    then = sent.then
    if _resumes_flow(then) and id not in awaited:
        then = ""
    if not sent.channel and not then:
        return None
    return replace(_message_call(UNKNOWN, id, sent, invocation), then=then)


def _message_call(kind: str, id: str, sent: Sent, invocation: Invocation) -> Call:
    sender = str(invocation.sender)
    return Call(kind, sent.channel, sender, id, sent.payload.decode(), "", sent.to, sent.creates, sent.defaults.decode())


def _resumes_flow(handler: str) -> bool:
    """Whether a handler is that of an await, such as `checkout.receipt`."""
    return "." in handler


def with_outcome(call: Call, result: str | None) -> Call:
    """Return the call that follows from the outcome of an UNKNOWN message. Raises InvalidRequest, InvalidPayload or TooLarge.

    result: what the target's handler returned, as JSON, or None if it did not run.
    """
    if not call.then:
        if result is not None:
            raise InvalidRequest("no handler waits for the result of this message: if it ran, dismiss it")
        return replace(call, kind=MESSAGE)

    arguments: dict[str, object] = {"ask": call.cause}
    if result is not None:
        arguments["value"] = _parse_result(result)
    return Call(ANSWER, call.then, call.sender, call.cause, canonical_json.encode(arguments).decode())


def _parse_result(result: str) -> object:
    members = canonical_json.parse(
        b'{"value":%b}' % result.encode(), bytes_max=_LIMITS.answer_bytes_max, depth_max=_LIMITS.payload_depth_max
    )
    if len(members) > 1:
        raise InvalidRequest("the result must be one JSON value")
    return members["value"]


def is_cancellable(call: Call) -> bool:
    """Return whether `ctx.cancel` would have prevented a call. The `then` handler of a message runs in any case."""
    if call.kind == ANSWER:
        return not call.cause.startswith(MADE_ID)
    return call.kind in (ALARM, MESSAGE, UNKNOWN) and not call.then


def is_withdrawn(call: Call, index: int, withdrawals: Withdrawals) -> bool:
    """Return whether a command has withdrawn a call that failed at this index."""
    is_named = call.cause in withdrawals.ids
    if not is_cancellable(call):
        return is_named and _resumes_flow(call.then)
    if call.kind == ALARM and withdrawals.alarms_after is not None and index > withdrawals.alarms_after:
        return True
    return is_named or needed_handler(call) in withdrawals.handlers


def needed_handler(call: Call) -> str:
    """Return the @on.alarm or @on.answer handler that a repeat calls, or an empty string."""
    return call.channel if call.kind in (ALARM, ANSWER) else call.then


def check_foreign(call: Call) -> None:
    """Check what a repeat assumes of an imported call. Raises InvalidRequest, InvalidName, InvalidPayload or TooLarge."""
    if call.kind not in _KINDS:
        raise InvalidRequest(f"unknown kind {call.kind[:32]!r}")
    Principal.parse(call.sender)
    for text in filter(None, (call.arguments or "null", call.defaults)):
        canonical_json.parse(text.encode(), bytes_max=len(text.encode()), depth_max=_DEPTH_MAX, large_floats=True)
    if call.kind in (MESSAGE, UNKNOWN):
        DocumentId.parse(call.peer)
        if call.channel or not call.then:
            check_channel(call.channel)


def declared_handler(declaration: Declaration, call: Call) -> Channel:
    """Return the handler for an alarm, an answer or a disconnect. Raises LookupError if the call cannot be made."""
    if call.kind == DISCONNECT:
        found = declaration.disconnect
    elif call.kind == ALARM:
        found = declaration.alarms.get(call.channel)
    else:
        found = declaration.answers.get(call.channel)

    if found is None:
        raise LookupError(f"the handler {call.channel.removeprefix('-')} no longer exists")
    if found.takes_files and uploads_in(call.arguments.encode()):
        raise LookupError(f"the files that were uploaded for {call.channel} were not kept")
    return found


def resending(outbox: DocumentOutbox, call: Call, invocation: Invocation) -> Channel:
    """Return a handler that sends a lost message again. It keeps the ID by which the document can cancel it."""

    def send(document: Document, ctx: Command) -> None:
        at = (invocation.epoch, invocation.index, 1)
        sent = Sent(call.peer, call.channel, call.arguments.encode(), "", *at, 0, call.creates, 0, call.defaults.encode())
        outbox.put(sent, call.cause if METER.semantics >= RESENT_IDS else "")

    return Channel(SENT_CHANNEL, send, (), None)
