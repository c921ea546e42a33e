"""The JSON encoding of session messages, for browsers.

A page uses one WebSocket for all documents, at `/-/session` on the client port, with the subprotocol `moot.v1`. The frames are:

    {"open": {"session": "019a..."}, "metadata": {"moot-principal": "ann@acme"}, "operations": [...]}      the first frame
    {"operations": [{"id": 7, "document": {"space": "chat", "key": "lobby"}, "sequence": 3, "acked_through": 2,
                     "send": {"channel": "say", "payload": {"text": "tea"}}}]}                             later frames
    {"token": "..."}      renews the token before it expires; the reply is `opened`, with the new `token_expires_ms`
    {}                    a liveness probe; the reply is {}
    {"opened": {...}}, {"events": [...]}, {"goaway": {...}}                                                from the node
    {"error": {...}}      the reason why the connection ends, followed by close code 4000 (1002 or 1007 for a malformed frame)

`metadata` corresponds to gRPC's request metadata; in a secure cluster it carries `authorization`. Without it, a page acts as
`anyone` in spaces that allow anonymous access. A frame is at most 1,088 KiB and is never compressed. A session has at most 128
watches. The node pings every 20 seconds, and closes a connection that has been silent since the previous ping.

A client that wants to resume after a lost connection sets `"resumes": true` in `open`. The node then keeps its session for five
seconds. The client reopens the same session, and reopens its watches under their old IDs with `resume_after`; operations always
get new IDs. Close code 4001 means that the client will reconnect, and any other code ends the session immediately. Another
principal that tries to resume the session gets PERMISSION_DENIED.

If `opened` has `takes_work`, the connection can also carry one `Work` stream, which leases asks to a worker. Each of its
messages is a frame of its own, in both directions. The leases end with the connection, even if the session is resumed.

    {"work": {"open": {"space": "shop", "take": 8}}}, {"work": {"finished": [...]}}                        `WorkRequest`
    {"work": {"asks": [...]}}                                                                              `WorkResponse`
    {"work": {"error": {...}}}      the reason why the stream ends; the session continues

Names and nesting follow documents.proto. Fields with default values may be omitted, and unknown members are ignored. Fields of
type `bytes` contain JSON, which is embedded directly; only the session ID is hexadecimal. Enum values are words, such as "no"
for `applied`. Protobuf's own JSON mapping would wrap every payload in base64, and is thirty times slower.

Invariant: malformed input raises InvalidRequest, however deeply it is nested.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

import msgspec
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message
from msgspec import Raw, Struct

from cluster.errors import InvalidRequest, TooLarge
from cluster.foundation.session.operations import Delta, Emitted, Failure, Reply
from cluster.router.grpc_errors import fill_error
from cluster.v1 import documents_pb2 as wire

METADATA: Final = "metadata"
"""The one member that is not in `SessionRequest`. It corresponds to gRPC's request metadata."""
SESSION: Final = wire.Open.DESCRIPTOR.fields_by_name["session"]
RUNS: Final = "sends"
"""Not supported in JSON, because runs save space only in protobuf."""
ELEMENTS_MAX: Final = 1024
"""The length limit of a list in a frame. A frame full of tiny elements would block the node for a second."""
HELLO: Final = b"{}"
"""The liveness probe, and also its reply."""

_RESULT: Final = b'{"reply":{"id":%d,"position":{"epoch":%d,"index":%d},"payload":%b}}'
_PATCH: Final = b'{"delta":{"watch":%d,"position":{"epoch":%d,"index":%d},"base":{"epoch":%d,"index":%d},"patch":%b}}'

_encode = msgspec.json.encode
_members = msgspec.json.Decoder(dict[str, Raw]).decode
_elements = msgspec.json.Decoder(list[Raw]).decode
_metadata = msgspec.json.Decoder(dict[str, str]).decode
_scalars: Final = {
    FieldDescriptor.CPPTYPE_UINT32: msgspec.json.Decoder(int).decode,
    FieldDescriptor.CPPTYPE_UINT64: msgspec.json.Decoder(int).decode,
    FieldDescriptor.CPPTYPE_INT32: msgspec.json.Decoder(int).decode,
    FieldDescriptor.CPPTYPE_BOOL: msgspec.json.Decoder(bool).decode,
    FieldDescriptor.CPPTYPE_STRING: msgspec.json.Decoder(str).decode,
}


class _Document(Struct, forbid_unknown_fields=True, gc=False):
    space: str
    key: str


class _Message(Struct, forbid_unknown_fields=True, gc=False):
    channel: str
    payload: Raw
    exact_epoch: bool = False


class Send(Struct, forbid_unknown_fields=True, gc=False):
    """A `send` operation that was decoded directly from JSON. Its fields are those of `Operation` in documents.proto."""

    id: int
    document: _Document
    sequence: int
    send: _Message
    acked_through: int = 0
    epoch: int = 0


class _SendFrame(Struct, forbid_unknown_fields=True, gc=False):
    operations: tuple[Send]


class _WorkFrame(Struct, forbid_unknown_fields=True, gc=False):
    work: Raw


_send_frame = msgspec.json.Decoder(_SendFrame).decode
_work_frame = msgspec.json.Decoder(_WorkFrame).decode


def decode_send(text: bytes) -> Send | None:
    """Decode the most common frame, a single `send`, without protobuf. Returns None for any other frame."""
    try:
        return _send_frame(text).operations[0]
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return None


def decode_work(text: bytes) -> wire.WorkRequest | None:
    """Decode a message of the `Work` stream, or return None for any other frame. Raises like `decode_request`."""
    try:
        message = _work_frame(text).work
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return None
    request = wire.WorkRequest()
    with _decoding():
        fill(request, message)
    return request


def decode_request(text: bytes) -> tuple[wire.SessionRequest, dict[str, str]]:
    """Decode a client's frame and its metadata. Raises InvalidRequest, or TooLarge if a list is too long."""
    request = wire.SessionRequest()
    with _decoding():
        members = _members(text)
        if RUNS in members:
            raise InvalidRequest("`sends` is not supported over WebSockets: use `operations`")
        metadata = _metadata(members.pop(METADATA, HELLO))
        _fill_members(request, members)
    return request, metadata


@contextmanager
def _decoding() -> Iterator[None]:
    try:
        yield
    except RecursionError:
        raise InvalidRequest("the frame is nested too deeply") from None
    except (msgspec.MsgspecError, ValueError, TypeError) as error:  # ValueError includes invalid UTF-8
        raise InvalidRequest(f"cannot decode the frame: {error}") from None


def fill(message: Message, text: bytes | Raw) -> None:
    """Set the fields of a message from JSON. Raises the decoding errors that `decode_request` translates."""
    _fill_members(message, _members(text))


def _fill_members(message: Message, members: dict[str, Raw]) -> None:
    fields = message.DESCRIPTOR.fields_by_name
    for name, text in members.items():
        field = fields.get(name)
        if field is None:
            continue  # a field from a newer release
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            getattr(message, name).update(_metadata(text))
        elif field.is_repeated:
            several = getattr(message, name)
            elements = _elements(text)
            if len(elements) > ELEMENTS_MAX:
                raise TooLarge(f"a frame may contain at most {ELEMENTS_MAX} operations", limit="operations_max")
            for each in elements:
                if field.message_type is None:
                    several.append(_value(field, each))
                else:
                    fill(several.add(), each)
        elif field.message_type is None:
            setattr(message, name, _value(field, text))
        else:
            inner = getattr(message, name)
            inner.SetInParent()
            fill(inner, text)


def _value(field: Any, text: Raw) -> Any:
    if field.enum_type is not None:
        word = msgspec.json.decode(text, type=str)
        value = field.enum_type.values_by_name.get(_prefix(field.enum_type) + word.upper())
        if value is None:
            raise ValueError(f"{word!r} is not a valid value for {field.name}")
        return value.number
    if field.type == FieldDescriptor.TYPE_BYTES:
        return bytes.fromhex(msgspec.json.decode(text, type=str)) if field is SESSION else bytes(text)
    return _scalars[field.cpp_type](text)


def _prefix(kind: Any) -> str:
    return f"{kind.name.upper()}_"


def encode_message(message: Message) -> bytes:
    """Encode any message as JSON. This is slow; use `encode_events` for events."""
    return _encode(_plain(message))


def _plain(message: Message) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for field, value in message.ListFields():
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            found[field.name] = dict(value)
        elif field.is_repeated:
            found[field.name] = [_plain_value(field, each) for each in value]
        else:
            found[field.name] = _plain_value(field, value)
    return found


def _plain_value(field: Any, value: Any) -> Any:
    if field.message_type is not None:
        return _plain(value)
    if field.enum_type is not None:
        return field.enum_type.values_by_number[value].name.removeprefix(_prefix(field.enum_type)).lower()
    if field.type == FieldDescriptor.TYPE_BYTES:
        return value.hex() if field is SESSION else Raw(value)
    return value


def encode_events(events: Sequence[Reply | Delta]) -> bytes:
    """Encode a frame of events. It is hand-written for speed, because it runs for every viewer of every change."""
    texts = [_reply(event) if isinstance(event, Reply) else _delta(event) for event in events]
    return b'{"events":[%b]}' % b",".join(texts)


def _reply(reply: Reply) -> bytes:
    if reply.failure is None and reply.payload:
        return _RESULT % (reply.id, reply.epoch, reply.index, reply.payload)
    parts = [b'"id":%d' % reply.id]
    if reply.failure is None or reply.epoch or reply.index:
        parts.append(_position(b"position", reply.epoch, reply.index))
    if reply.failure is not None:
        parts.append(b'"error":' + encode_error(reply.failure))
    return b'{"reply":{%b}}' % b",".join(parts)


def _delta(delta: Delta) -> bytes:
    if not (delta.reset or delta.failure or delta.arguments or delta.from_arguments or delta.code or delta.emitted):
        return _PATCH % (delta.watch, delta.epoch, delta.index, delta.from_epoch, delta.from_index, delta.body)

    parts = [b'"watch":%d' % delta.watch, _position(b"position", delta.epoch, delta.index)]
    if delta.arguments:
        parts.append(b'"arguments":%d' % delta.arguments)
    if delta.failure is not None:
        parts.append(b'"error":' + encode_error(delta.failure))
    elif delta.reset:
        parts.append(b'"view":' + delta.body)
    else:
        parts.append(_position(b"base", delta.from_epoch, delta.from_index))
        if delta.from_arguments:
            parts.append(b'"base_arguments":%d' % delta.from_arguments)
        parts.append(b'"patch":' + delta.body)

    if delta.code:
        parts.append(b'"code":"%b"' % delta.code.encode())
    if delta.emitted:
        parts.append(b'"events":[%b]' % b",".join(map(_encode_emitted, delta.emitted)))
    return b'{"delta":{%b}}' % b",".join(parts)


def _encode_emitted(event: Emitted) -> bytes:
    position = _position(b"position", event.epoch, event.index)
    return b'{"name":%b,"payload":%b,%b}' % (_encode(event.name), event.payload, position)


def _position(name: bytes, epoch: int, index: int) -> bytes:
    return b'"%b":{"epoch":%d,"index":%d}' % (name, epoch, index)


def encode_error(failure: Failure) -> bytes:
    """Encode an error in the form used in replies and deltas."""
    error = wire.Error()
    fill_error(error, failure)
    return encode_message(error)
