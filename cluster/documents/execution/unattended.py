"""Defines which failures nobody retries, and resolves such a call when an operator repeats it.

    Kind        What failed                                        A repeat
    alarm       an @on.alarm handler                               calls it with the same arguments
    answer      an @on.answer handler, for an answer, a timeout    calls it with the same value
                or the result of a sent message
    disconnect  @on.disconnect                                     calls it for the same connection
    link        an @on.link handler                                calls the source's handlers, which read its current value
    message     a sent message without `then`, which its target    sends it again, without a timeout
                did not accept or failed to run

The next firing of a repeating alarm, or the next update of a link, counts as a retry and replaces the failure.

Other failures leave work that is retried anyway. A flow keeps its input, a refused answer leaves its ask open, an aborted
command stays pending, and a client or a `then` handler hears of the failure of its message. A message that was withdrawn or
timed out must not run later, and one with an unknown result may already have run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.documents.declaration.channels import Channel
from cluster.documents.handlers.context import Command
from cluster.documents.handlers.outbox import DeliveryResult, Sent
from cluster.documents.runtime import LOST, SENT_CHANNEL, Call, Code, Invocation
from cluster.documents.state.values.blob import uploads_in

if TYPE_CHECKING:
    from cluster.documents.api.document import Document
    from cluster.documents.declaration.declaration import Declaration
    from cluster.documents.handlers.outbox import DocumentOutbox

ALARM: Final = "alarm"
ANSWER: Final = "answer"
DISCONNECT: Final = "disconnect"
LINK: Final = "link"
MESSAGE: Final = "message"
"""The kinds of `Call`. They are stored in checkpoints and histories."""


def handler_call(kind: str, run: Invocation, cause: str, refused: str) -> Call:
    """Return the call of a handler that was invoked with `run`."""
    return Call(kind, run.channel, str(run.sender), cause, run.payload.decode(), refused)


def lost_message(id: str, sent: Sent, conclusion: DeliveryResult, invocation: Invocation) -> Call | None:
    """Return the call that sends a message again, if it has had no effect and no handler hears of that."""
    if sent.then or not sent.channel or conclusion.code in (Code.OK, LOST) or conclusion.is_withdrawal:
        return None
    sender = str(invocation.sender)
    return Call(MESSAGE, sent.channel, sender, id, sent.payload.decode(), "", sent.to, sent.creates, sent.defaults.decode())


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
    """Return a handler that sends a lost message again."""

    def send(document: Document, ctx: Command) -> None:
        at = (invocation.epoch, invocation.index, 1)
        outbox.put(Sent(call.peer, call.channel, call.arguments.encode(), "", *at, 0, call.creates, 0, call.defaults.encode()))

    return Channel(SENT_CHANNEL, send, (), None)
