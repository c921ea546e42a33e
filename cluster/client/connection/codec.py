"""Converts between the client session's frames and events and the protobuf messages of the public protocol."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise
from typing import Final, cast

from cluster.foundation.payloads import Relayed
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.client_events import UPLOAD_CHANNEL, Frame, StreamLimits
from cluster.foundation.session.operations import Consistency, Delta, Emitted, Failure, Kind, Operation, Reply
from cluster.v1 import documents_pb2 as wire

_CONSISTENCY: Final[dict[int, wire.Consistency.ValueType]] = {
    Consistency.LINEARIZABLE.value: wire.CONSISTENCY_LINEARIZABLE,
    Consistency.AT_LEAST.value: wire.CONSISTENCY_AT_LEAST,
    Consistency.ANY.value: wire.CONSISTENCY_ANY,
}
_APPLIED: Final[dict[int, str]] = {wire.APPLIED_NO: "no", wire.APPLIED_YES: "yes", wire.APPLIED_UNKNOWN: "unknown"}
_CREATE: Final = Kind.CREATE.value
_SEND: Final = Kind.SEND.value
_READ: Final = Kind.READ.value
_DELETE: Final = Kind.DELETE.value
_WATCH: Final = Kind.WATCH.value
_ANSWER: Final = Kind.ANSWER.value
RUN_MIN: Final = 4
"""The minimum average length of runs (batches of consecutive messages). Shorter runs save nothing."""


def encode_frame(frame: Frame, *, runs: bool = False) -> wire.SessionRequest:
    """Encode a session frame. With `runs`, consecutive messages to one document are batched."""
    request = wire.SessionRequest()
    if frame.session:
        request.open.session = frame.session
    for identifier, traceparent in frame.traces:
        request.traces.add(operation=identifier, parent=traceparent)

    if runs and not frame.grants and _add_runs(request, frame.operations):
        return request

    add = request.operations.add
    for operation in frame.operations:
        message = add()
        message.id = operation.id
        kind = operation.kind
        document = message.document
        document.space = operation.space
        document.key = operation.key
        if kind == _SEND:
            send = message.send
            send.channel = operation.channel
            send.payload = operation.payload
            if operation.pin:
                message.epoch = operation.pin
                send.exact_epoch = bool(operation.pin_is_exact)
            message.sequence = operation.sequence
            message.acked_through = operation.acked_through
        elif kind == _READ and operation.channel == IDENTIFY_CHANNEL:
            message.send.channel = operation.channel
            message.send.payload = operation.payload
        elif kind == _READ:
            if operation.channel == UPLOAD_CHANNEL:
                message.read.upload = operation.payload
                continue
            message.read.consistency = _CONSISTENCY[operation.consistency]
            message.read.arguments = operation.arguments
            message.read.blob = operation.channel
            if operation.index >= 0:
                message.read.at_least.epoch = operation.epoch
                message.read.at_least.index = operation.index
        elif kind == _ANSWER:
            message.answer.ask = operation.channel
            message.answer.value = operation.payload
            message.sequence = operation.sequence
            message.acked_through = operation.acked_through
        elif kind in (_CREATE, _DELETE):
            if kind == _CREATE:
                message.create.payload = operation.payload
            else:
                message.delete.SetInParent()
            message.sequence = operation.sequence
            message.acked_through = operation.acked_through
        elif kind == _WATCH:
            message.watch.credit_bytes = operation.credit
            message.watch.arguments = operation.arguments
            message.watch.arguments_version = operation.version
            if operation.key:
                message.watch.presence = operation.presence.encode()
            else:
                message.watch.query = operation.aggregate
            if operation.index >= 0:
                message.watch.resume_after.epoch = operation.epoch
                message.watch.resume_after.index = operation.index
        elif kind == Kind.PRESENT:
            message.present.watch = operation.watch
            message.present.value = operation.shown
        elif kind == Kind.ARGUMENTS:
            message.arguments.watch = operation.watch
            message.arguments.arguments = operation.arguments
            message.arguments.version = operation.version
        else:
            assert kind == Kind.UNWATCH
            message.unwatch.SetInParent()

    for watch, credit_bytes in frame.grants:
        message = add()
        message.id = watch
        message.grant.credit_bytes = credit_bytes
    return request


def _add_runs(request: wire.SessionRequest, operations: list[Operation]) -> bool:
    """Encode the operations as runs if they are all unpinned messages and mostly consecutive.

    Otherwise write nothing and return False.
    """
    starts: list[int] = []
    before: Operation | None = None
    for offset, operation in enumerate(operations):
        if operation.kind != _SEND or operation.pin:
            return False
        if before is None or not (
            operation.key == before.key
            and operation.space == before.space
            and operation.channel == before.channel
            and operation.id == before.id + 1
            and operation.sequence == before.sequence + 1
            and operation.acked_through == before.acked_through
        ):
            starts.append(offset)
        before = operation
    if len(starts) * RUN_MIN > len(operations):
        return False

    for start, end in pairwise((*starts, len(operations))):
        first = operations[start]
        run = request.sends.add()
        run.document.space = first.space
        run.document.key = first.key
        run.channel = first.channel
        run.first_id = first.id
        run.first_sequence = first.sequence
        run.acked_through = first.acked_through
        run.payloads.extend([operation.payload for operation in operations[start:end]])
    return True


def decode_events(response: wire.SessionResponse) -> list[Reply | Delta]:
    """Decode the replies and deltas of a response, in order. Unknown event kinds from a newer release are skipped."""
    events: list[Reply | Delta] = []
    for event in response.events:
        kind = event.WhichOneof("event")
        if kind == "reply":
            reply = event.reply
            position = reply.position
            failure = decode_error(reply.error) if reply.HasField("error") else None
            events.append(Reply(reply.id, position.epoch, position.index, Relayed(reply.payload), failure))
        elif kind == "delta":
            events.append(_delta(event.delta))
        elif kind == "replies":
            run = event.replies
            id = run.first_id
            epoch = run.first_position.epoch
            index = run.first_position.index
            payloads = cast("Iterable[Relayed]", run.payloads)
            events += [Reply(id + offset, epoch, index + offset, payload) for offset, payload in enumerate(payloads)]
    return events


def decode_limits(opened: wire.Opened) -> StreamLimits:
    """Decode the limits that the server announced, using defaults for those that it omitted."""
    assumed = StreamLimits()
    return StreamLimits(
        opened.frame_bytes_max or assumed.frame_bytes_max,
        opened.operations_max or assumed.operations_max,
        opened.open_operations_max or assumed.open_operations_max,
        opened.payload_bytes_max or assumed.payload_bytes_max,
    )


def _delta(delta: wire.Delta) -> Delta:
    change = delta.WhichOneof("change")
    base = delta.base
    position = delta.position
    event = Delta(delta.watch, base.epoch, base.index, position.epoch, position.index)
    event.from_arguments = delta.base_arguments
    event.arguments = delta.arguments

    if change == "view":
        event.reset = True
        event.body = Relayed(delta.view)
    elif change == "patch":
        event.body = Relayed(delta.patch)
    elif change == "error":
        event.failure = decode_error(delta.error)

    if delta.events:
        event.emitted = [
            Emitted(one.name, Relayed(one.payload), one.position.epoch, one.position.index) for one in delta.events
        ]
    return event


def decode_error(error: wire.Error) -> Failure:
    """Decode an Error message."""
    applied = _APPLIED.get(error.applied, "unknown")
    details = dict(error.details)
    return Failure(error.reason, error.message, error.retryable, applied, error.retry_after_ms, details)
