"""Converts between the client session's frames and events and the protobuf messages of the public protocol."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain, count, groupby, repeat
from operator import attrgetter
from typing import Final, cast

from cluster.foundation.payloads import Relayed
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.client_events import UPLOAD_CHANNEL, Frame, StreamLimits
from cluster.foundation.session.operations import Consistency, Delta, Emitted, Failure, Kind, Operation, Reply
from cluster.foundation.session.runs import RUN_MIN, Runs, is_consecutive, is_constant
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
_BUILT_IN: Final = "-"
"""The prefix of built-in channels, whose messages a gateway converts one by one."""
_RUN_KIND: Final = attrgetter("kind", "pin", "space", "channel")


def encode_frame(frame: Frame, runs: Runs = Runs.NONE) -> wire.SessionRequest:
    """Encode a session frame. `runs` is what the gateway supports."""
    request = wire.SessionRequest()
    if frame.session:
        request.open.session = frame.session
    for identifier, traceparent in frame.traces:
        request.traces.add(operation=identifier, parent=traceparent)

    operations = frame.operations
    if runs and len(operations) >= RUN_MIN:
        operations = _add_runs(request, operations, runs)
    _add_operations(request, operations)

    for watch, credit_bytes in frame.grants:
        message = request.operations.add()
        message.id = watch
        message.grant.credit_bytes = credit_bytes
    return request


def _add_operations(request: wire.SessionRequest, operations: list[Operation]) -> None:
    add = request.operations.add
    for operation in operations:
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


def _add_runs(request: wire.SessionRequest, operations: list[Operation], runs: Runs) -> list[Operation]:
    """Encode the last operations as runs, as far as they form any, and return the others.

    A gateway executes the runs of a frame last, so an operation that is in no run keeps all earlier ones out of runs too.
    """
    groups = [list(group) for _, group in groupby(operations, _RUN_KIND)]
    while groups and _add_run(request, groups[-1], runs):
        groups.pop()
    request.sends.reverse()
    return list(chain.from_iterable(groups))


def _add_run(request: wire.SessionRequest, alike: list[Operation], runs: Runs) -> bool:
    """Append operations that have the same `_RUN_KIND` as one run. Returns False if no supported run expresses them."""
    first = alike[0]
    if len(alike) < RUN_MIN or first.kind != _SEND or first.pin or first.channel.startswith(_BUILT_IN):
        return False
    if not is_consecutive([operation.id for operation in alike]):
        return False

    keys = [operation.key for operation in alike]
    sequences = [operation.sequence for operation in alike]
    acknowledgments = [operation.acked_through for operation in alike]
    if is_constant(keys) and is_consecutive(sequences) and is_constant(acknowledgments):
        run = request.sends.add(first_sequence=first.sequence, acked_through=first.acked_through)
        run.document.key = first.key
    elif runs is Runs.COLUMNS:
        run = request.sends.add(keys=keys, sequences=sequences, acknowledgments=acknowledgments)
    else:
        return False
    run.document.space = first.space
    run.channel = first.channel
    run.first_id = first.id
    run.payloads.extend([operation.payload for operation in alike])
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
            events += _replies(event.replies)
    return events


def _replies(run: wire.ReplyRun) -> Iterable[Reply]:
    payloads = cast("Iterable[Relayed]", run.payloads)
    if run.ids:
        return map(Reply, run.ids, run.epochs, run.indexes, payloads)
    return map(Reply, count(run.first_id), repeat(run.first_position.epoch), count(run.first_position.index), payloads)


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
