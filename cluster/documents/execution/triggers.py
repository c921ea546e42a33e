"""Resolves an alarm, an answer, a connection change or the result of a sent message to the handler that it calls.

A resolved handler is None if the code no longer declares it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from cluster.documents import canonical_json
from cluster.documents.declaration.channels import Channel
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.execution import unattended
from cluster.documents.handlers.alarms import PendingHandlers, handler_arguments
from cluster.documents.handlers.connections import DocumentConnections, do_nothing
from cluster.documents.handlers.outbox import DocumentOutbox, dead_letter, decode_conclusion, shows_fault
from cluster.documents.runtime import (
    ALARM_CHANNEL,
    ANSWER_CHANNEL,
    CONNECT_CHANNEL,
    LOST,
    SENT_CHANNEL,
    Call,
    Code,
    Invocation,
    Outcome,
)
from cluster.documents.stored_formats.rules import UNKNOWN_OUTCOMES

_ENDS_UNDO: Final = Channel(ANSWER_CHANNEL, do_nothing, (), None)
_IGNORES_RESULT: Final = Channel(SENT_CHANNEL, do_nothing, (), None)


@dataclass(slots=True, frozen=True)
class Trigger:
    """An event other than a client message that calls a handler, such as an alarm, an answer or a connection change.

    id: the ID of the alarm, ask or connection. It becomes `ctx.cause`.
    consume: performs the write that completes the alarm or ask, or that adds or removes the connection.
    gated: whether the gate is checked, as for a message. A denial consumes nothing.
    undone_by_refusal: whether a refusal also rolls back the write of `consume`.
    kept_on_failure: whether the write of `consume` persists when the handler fails with an error other than a refusal.
    refused: for an ask or sent message that ended without an answer, the worker's reason or the target document's refusal. It
    becomes `ctx.refused`.
    answer_bytes_max: if nonzero, the size limit for the handler's result, which replaces the limit in the space's settings.
    unheard: a function that adds a report for operators to the command's outcome. It is set when no handler receives the result
    of a sent message, or when no handler can act on that result.
    postpone: called instead of `consume` if the handler failed because undelivered messages fill the outbox.
    spare_bytes: how far the command may take the document beyond its size limit.
    hops: for the result of a sent message, the `hops` of that message.
    kind: the kind of `Call` that is lost if the handler fails.
    series: see `Outcome`.
    lost: for the result of a sent message, that message if it is lost.
    """

    id: str
    consume: Callable[[], None]
    gated: bool = False
    undone_by_refusal: bool = False
    kept_on_failure: bool = True
    refused: str = ""
    answer_bytes_max: int = 0
    unheard: Callable[[Outcome], Outcome] | None = None
    postpone: Callable[[], None] | None = None
    spare_bytes: int = 0
    hops: int = 0
    kind: str = unattended.ANSWER
    series: str = ""
    lost: Call | None = None

    @property
    def returns_refusal(self) -> bool:
        """Whether a refusal is returned to a caller: the principal that answered or connected, or the sending document."""
        return self.gated or self.undone_by_refusal


def for_alarm_or_answer(
    declaration: Declaration, armed: PendingHandlers, invocation: Invocation
) -> tuple[Channel | None, Invocation, Trigger]:
    """Resolve the handler, invocation and trigger for an alarm or an answer."""
    if invocation.channel == ALARM_CHANNEL:
        id, alarm = armed.alarm(invocation.payload, invocation.now_ms)
        run = msgspec.structs.replace(invocation, channel=alarm.handler, payload=handler_arguments(alarm))
        postpone = None if alarm.every else partial(armed.postpone, id, invocation.now_ms)
        series = f"{unattended.ALARM} {id}" if alarm.every else ""
        trigger = Trigger(
            id, partial(armed.ring, id, invocation.now_ms), postpone=postpone, kind=unattended.ALARM, series=series
        )
        return declaration.alarms.get(alarm.handler), run, trigger

    id, ask = armed.open_ask(invocation.payload, invocation.sender, invocation.now_ms)
    if not ask.handler:
        run = msgspec.structs.replace(invocation, payload=b"{}")
        return _ENDS_UNDO, run, Trigger(id, partial(armed.conclude, id))

    if armed.flows is not None and armed.flows.answers is not None:
        armed.flows.answers.arrive(id, ask, invocation.payload)

    run = msgspec.structs.replace(invocation, channel=ask.handler)
    given = canonical_json.decode(invocation.payload)
    gated = ("value" in given or "refused" in given) and armed.is_gated(id)  # a timeout has neither
    conclude = partial(armed.conclude, id)
    refused = given.get("refused", "")
    trigger = Trigger(id, conclude, gated=gated, undone_by_refusal="value" in given, refused=refused)
    return declaration.answers.get(ask.handler), run, trigger


def for_connection(
    declaration: Declaration, connected: DocumentConnections, invocation: Invocation
) -> tuple[Channel | None, Trigger]:
    """Resolve the handler and trigger for a connect or disconnect."""
    connection = connected.expect(invocation.channel, invocation.payload, invocation.sender)
    if invocation.channel == CONNECT_CHANNEL:
        come = partial(connected.come, connection, invocation.sender)
        return declaration.connect, Trigger(connection, come, gated=True, kept_on_failure=False)
    return declaration.disconnect, Trigger(connection, partial(connected.go, connection), kind=unattended.DISCONNECT)


def for_conclusion(
    declaration: Declaration, outbox: DocumentOutbox, armed: PendingHandlers | None, invocation: Invocation
) -> tuple[Channel | None, Invocation, Trigger]:
    """Resolve the handler, invocation and trigger for the result of an outbox item."""
    conclusion = decode_conclusion(invocation.payload)
    id, sent = outbox.find(conclusion.item)
    is_held = conclusion.code == LOST and declaration.semantics >= UNKNOWN_OUTCOMES
    then = "" if is_held else sent.then
    answer = canonical_json.decode(bytes(conclusion.answer))
    arguments = {"ask": id, "value": answer} if conclusion.code == Code.OK else {"ask": id}
    refused = answer["name"] if conclusion.code == Code.REFUSED else ""
    unheard = None
    if not sent.then or shows_fault(conclusion):
        unheard = partial(dead_letter, to=sent.to, channel=sent.channel, conclusion=conclusion, invocation=invocation)
    if is_held:
        awaited = () if armed is None or armed.flows is None else armed.flows.awaited
        lost = unattended.unknown_message(id, sent, invocation, awaited)
    else:
        lost = unattended.lost_message(id, sent, conclusion, invocation)
    trigger = Trigger(id, partial(outbox.remove, id), refused=refused, unheard=unheard, hops=sent.hops, lost=lost)
    run = msgspec.structs.replace(invocation, channel=then or SENT_CHANNEL, payload=canonical_json.encode(arguments))
    return declaration.answers.get(then) if then else _IGNORES_RESULT, run, trigger
