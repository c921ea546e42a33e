"""Converts messages of the public protocol to operations, and the replies of single calls to messages. For the way back
of sessions and watches see `events.py`.

Names, sizes and numbers are checked here. The JSON of payloads is not: the shard's leader checks it against the schema, so that
one place decides what a document accepts.
"""

from __future__ import annotations

import re
from typing import Annotated, Final, Literal

import msgspec

from cluster.decoding import UNDECODABLE
from cluster.documents.declaration.presence import PRESENCE_BYTES_MAX
from cluster.documents.state.blob import BLOB_BYTES_MAX, UPLOAD_DIGITS
from cluster.documents.views.arguments import ARGUMENTS_BYTES_MAX
from cluster.errors import InvalidRequest, TooLarge
from cluster.gateway.identity import key_of_call
from cluster.gateway.limits import (
    IDEMPOTENCY_KEY_BYTES_MAX,
    NUMBER_MAX,
    PAGE_SIZE_DEFAULT,
    PAGE_SIZE_MAX,
    PAGE_TOKEN_BYTES_MAX,
    Limits,
)
from cluster.ids import KEY_BYTES_MAX, check_channel, check_key, check_space
from cluster.session.operations import Consistency, Kind, Operation
from cluster.v1 import documents_pb2 as wire

ASK_CHARACTERS_MAX: Final = 128
REASON_CHARACTERS_MAX: Final = 1_000
"""Of the reason why an ask gets no answer."""
AGGREGATE_CHARACTERS_MAX: Final = 128
"""Of the name of an aggregate, and of an index."""


_CONSISTENCY: Final[dict[int, int]] = {
    wire.CONSISTENCY_UNSPECIFIED: Consistency.LINEARIZABLE.value,
    wire.CONSISTENCY_LINEARIZABLE: Consistency.LINEARIZABLE.value,
    wire.CONSISTENCY_AT_LEAST: Consistency.AT_LEAST.value,
    wire.CONSISTENCY_ANY: Consistency.ANY.value,
}
_CREATE: Final = Kind.CREATE.value
_SEND: Final = Kind.SEND.value
_READ: Final = Kind.READ.value
_DELETE: Final = Kind.DELETE.value
_WATCH: Final = Kind.WATCH.value
_UNWATCH: Final = Kind.UNWATCH.value


_WRITES: Final = {"create": _CREATE, "send": _SEND, "delete": _DELETE, "answer": Kind.ANSWER.value}


class FilePart(msgspec.Struct):
    """A part of a file that a client uploads; `data` is base64 there. See `Read.upload` in documents.proto."""

    id: Annotated[str, msgspec.Meta(pattern=f"^[0-9a-f]{{{UPLOAD_DIGITS}}}$")]
    size: Annotated[int, msgspec.Meta(ge=0, le=NUMBER_MAX)]
    offset: Annotated[int, msgspec.Meta(ge=0, le=NUMBER_MAX)] | Literal[-1] = -1
    data: Annotated[bytes, msgspec.Meta(max_length=BLOB_BYTES_MAX)] = b""


_decode_part: Final = msgspec.json.Decoder(FilePart).decode
_BLOB: Final = re.compile("[0-9a-f]{64}(/[1-9][0-9]{0,5})?", re.ASCII)


class ShownBlob(msgspec.Struct):
    """The payload of the reply to a read of a blob; `data` is base64 there."""

    data: bytes
    media_type: str


class ShownFile(msgspec.Struct):
    """The same for a file that is read in parts."""

    size: int
    media_type: str


_decode_blob: Final = msgspec.json.Decoder(ShownBlob).decode
_decode_file: Final = msgspec.json.Decoder(ShownFile).decode


class Page(msgspec.Struct):
    """The payload of a LIST reply: one page of a space."""

    documents: list[PageEntry]
    next_page_token: str = ""


class PageEntry(msgspec.Struct):
    """One document of a page."""

    key: str
    epoch: int = 0
    index: int = 0


class Counted(msgspec.Struct):
    """An aggregate (`cluster.session.operations.Counted`) whose measures stay JSON."""

    complete: bool
    documents: int
    left_out: int
    value: msgspec.Raw


class Found(msgspec.Struct):
    """A page of an index (`cluster.session.operations.Found`) whose rows stay JSON."""

    complete: bool
    rows: msgspec.Raw
    next: str
    left_out: int = 0


class Fed(msgspec.Struct):
    """The next changes of a feed (`cluster.core.clients.feeds`), which stay JSON."""

    changes: msgspec.Raw
    after: str
    more: bool


_decode_page = msgspec.json.Decoder(Page).decode
_decode_fed: Final = msgspec.json.Decoder(Fed).decode
_decode_found: Final = msgspec.json.Decoder(Found).decode
_decode_counted: Final = msgspec.json.Decoder(Counted).decode


def session_operation(request: wire.Operation, kind: str, principal: str, session: bytes, payload_bytes_max: int) -> Operation:
    """An operation of a session frame: create, send, add, answer, read, delete. Raises RejectedError; nothing is affected.

    kind: the set member of the request's oneof. session: the scoped identity of the session.
    """
    document = request.document
    space = document.space
    key = document.key
    check_space(space)
    check_key(key)
    if kind == "send":
        send = request.send
        channel = send.channel
        payload = send.payload
        check_channel(channel)
    elif kind == "create":
        channel = ""
        payload = request.create.payload
    elif kind == "delete":
        channel = ""
        payload = b""
    elif kind == "add":
        operation = add_operation(space, key, request.add.tally, request.add.amount or 1, principal)
        operation.id = request.id
        return operation
    elif kind == "answer":
        channel = ""
        payload = answer_payload(request.answer.ask, request.answer.value)
    else:
        assert kind == "read", kind
        read = request.read
        if read.upload:
            operation = upload_operation(space, key, read.upload, principal)
            operation.id = request.id
            return operation
        operation = read_operation(document, read.consistency, _at_least(read), principal, read.arguments, read.blob)
        operation.id = request.id
        return operation
    if len(payload) > payload_bytes_max:
        raise payload_too_large(payload, payload_bytes_max)
    sequence = request.sequence
    acked_through = request.acked_through
    if not acked_through < sequence <= NUMBER_MAX:
        raise InvalidRequest(
            "a write needs a sequence from 1 and acked_through below it", sequence=sequence, acked_through=acked_through
        )
    number = _WRITES[kind]
    return Operation(request.id, number, space, key, principal, channel, payload, session, sequence, acked_through)


def send_run(run: wire.SendRun, principal: str, session: bytes) -> list[Operation]:
    """The operations of a run of messages. Raises RejectedError for what is wrong with all of them; nothing is affected."""
    space = run.document.space
    key = run.document.key
    channel = run.channel
    check_space(space)
    check_key(key)
    check_channel(channel)
    id, sequence, acked_through = run.first_id, run.first_sequence, run.acked_through
    if not acked_through < sequence <= NUMBER_MAX - len(run.payloads):
        raise InvalidRequest(
            "a write needs a sequence from 1 and acked_through below it", sequence=sequence, acked_through=acked_through
        )
    return [
        Operation(id + place, _SEND, space, key, principal, channel, payload, session, sequence + place, acked_through)
        for place, payload in enumerate(run.payloads)
    ]


def answer_payload(ask: str, value: bytes) -> bytes:
    """The payload of an answer. Raises InvalidRequest. The shard's leader looks at what `value` spells: it takes an object of
    just these two members, and text that closes the object early is none.
    """
    if not ask or len(ask) > ASK_CHARACTERS_MAX:
        raise InvalidRequest("an answer names the ask that it answers")
    return b'{"ask":%b,"value":%b}' % (msgspec.json.encode(ask), value or b"null")


def refusal_payload(ask: str, reason: str) -> bytes:
    """The payload that ends an ask without an answer. Raises InvalidRequest."""
    if not ask or len(ask) > ASK_CHARACTERS_MAX:
        raise InvalidRequest("a refusal names the ask that it ends")
    if not 1 <= len(reason) <= REASON_CHARACTERS_MAX:
        raise InvalidRequest(f"the reason why there is no answer has 1 to {REASON_CHARACTERS_MAX} characters")
    return msgspec.json.encode({"ask": ask, "refused": reason})


def write_operation(
    kind: Kind, document: wire.Document, channel: str, payload: bytes, idempotency_key: bytes, principal: str, limits: Limits
) -> Operation:
    """A unary create, send, delete or answer, without an id. Without an `idempotency_key` it gets one. Raises RejectedError;
    nothing is affected.
    """
    check_space(document.space)
    check_key(document.key)
    if kind is Kind.SEND:
        check_channel(channel)
    if len(payload) > limits.payload_bytes_max:
        raise payload_too_large(payload, limits.payload_bytes_max)
    if len(idempotency_key) > IDEMPOTENCY_KEY_BYTES_MAX:
        raise TooLarge(f"an idempotency key has at most {IDEMPOTENCY_KEY_BYTES_MAX} bytes", limit="idempotency_key_bytes_max")
    session = key_of_call(principal, idempotency_key)
    return Operation(0, kind.value, document.space, document.key, principal, channel, payload, session)


def add_operation(space: str, key: str, tally: str, amount: int, principal: str) -> Operation:
    """An addition to a tally, without an id. Raises RejectedError; nothing is affected."""
    check_space(space)
    check_key(key)
    check_channel(tally)
    return Operation(0, Kind.ADD.value, space, key, principal, tally, b'{"by":%d}' % amount)


def read_operation(
    document: wire.Document,
    consistency: int,
    at_least: wire.Position | None,
    principal: str,
    arguments: bytes = b"",
    blob: str = "",
) -> Operation:
    """A read of the view, or of a blob in it, without an id. Raises RejectedError; nothing is affected.

    at_least: also with ANY: any replica may answer that has reached it. A linearizable read has reached it anyway.
    """
    check_space(document.space)
    check_key(document.key)
    level = _CONSISTENCY.get(consistency)
    if level is None:
        raise InvalidRequest(f"unknown consistency {consistency}")
    payload = checked_arguments(arguments)
    if blob and not _BLOB.fullmatch(blob):
        raise InvalidRequest("a blob's hash is SHA-256 in 64 hexadecimal digits, lower case")
    operation = Operation(0, _READ, document.space, document.key, principal, blob, payload, consistency=level)
    if at_least is not None:
        operation.epoch, operation.index = checked_position(at_least)
        if level == Consistency.ANY:
            operation.consistency = Consistency.AT_LEAST.value
    elif level == Consistency.AT_LEAST:
        raise InvalidRequest("a read with CONSISTENCY_AT_LEAST needs the position to reach")
    return operation


def upload_operation(space: str, key: str, part: bytes, principal: str) -> Operation:
    """A part of a file for a document, as `Read.upload` has it. Raises InvalidRequest."""
    try:
        given = _decode_part(part)
    except UNDECODABLE as error:
        raise InvalidRequest(f"that is no part of a file: {error}") from None
    operation = Operation(0, Kind.UPLOAD.value, space, key, principal, given.id, given.data)
    operation.size, operation.offset = given.size, given.offset
    return operation


def shown_blob(payload: bytes) -> ShownBlob | ShownFile:
    """The reply to a read of a blob."""
    try:
        return _decode_blob(payload)
    except msgspec.ValidationError:  # it has no bytes
        return _decode_file(payload)


def blob_of(payload: bytes) -> tuple[bytes, str]:
    """The bytes and the media type in the reply to a read of a blob. Raises TooLarge for a file that is read in parts."""
    shown = shown_blob(payload)
    if isinstance(shown, ShownFile):
        raise TooLarge(f"the file has {shown.size} bytes: read it in parts, HASH/1 and so on", limit="blob_bytes_max")
    return shown.data, shown.media_type


def watch_operation(
    document: wire.Document,
    resume_after: wire.Position | None,
    credit_bytes: int,
    principal: str,
    limits: Limits,
    arguments: bytes = b"",
    version: int = 0,
    presence: bytes = b"",
    query: str = "",
) -> Operation:
    """A watch, without an id. Raises RejectedError; nothing is affected."""
    check_space(document.space)
    if not query:
        check_key(document.key)
    elif document.key:
        raise InvalidRequest("an aggregate is over all documents of a space: name no key")
    credit = min(credit_bytes or limits.watch_credit_bytes, limits.watch_credit_bytes_max)
    operation = Operation(0, _WATCH, document.space, document.key, principal, credit=credit)
    operation.arguments = checked_arguments(arguments)
    operation.version = checked_version(version)
    if query:
        operation.aggregate = _checked_query(query)
    else:
        operation.presence = checked_presence(presence)
    if resume_after is not None:
        operation.epoch, operation.index = checked_position(resume_after)
    return operation


def _checked_query(query: str) -> str:
    """The name of an aggregate, or of an index with its aggregate. Raises InvalidRequest."""
    parts = query.split(".") if len(query) <= 2 * AGGREGATE_CHARACTERS_MAX else []
    if not 1 <= len(parts) <= 2 or not all(map(str.isidentifier, parts)):
        raise InvalidRequest(f"an aggregate is named Market, and its index Market.listed, not {query[:64]!r}")
    return query


def arguments_operation(request: wire.Operation, space: str, key: str, principal: str) -> Operation:
    """Changes the arguments of a watch of this document. Raises RejectedError; nothing is affected."""
    wanted = request.arguments
    operation = Operation(request.id, Kind.ARGUMENTS.value, space, key, principal)
    operation.watch = wanted.watch
    operation.arguments, operation.version = checked_arguments(wanted.arguments), checked_version(wanted.version)
    return operation


def present_operation(request: wire.Operation, space: str, key: str, principal: str) -> Operation:
    """Shows the other viewers of a watch's document something. Raises RejectedError; nothing is affected."""
    operation = Operation(request.id, Kind.PRESENT.value, space, key, principal)
    operation.watch, operation.shown = request.present.watch, checked_presence(request.present.value).encode()
    return operation


def checked_presence(value: bytes) -> str:
    """The presence of a connection; the document's code says whether it takes it. Raises TooLarge or InvalidRequest."""
    if len(value) > PRESENCE_BYTES_MAX:
        raise TooLarge(f"a connection shows at most {PRESENCE_BYTES_MAX} bytes", limit="presence_bytes_max")
    try:
        return value.decode()
    except UnicodeDecodeError:
        raise InvalidRequest("what a connection shows is JSON in UTF-8") from None


def checked_arguments(arguments: bytes) -> bytes:
    """Arguments of views and windows; the document's code says whether it takes them. Raises TooLarge."""
    if len(arguments) > ARGUMENTS_BYTES_MAX:
        raise TooLarge(f"arguments have at most {ARGUMENTS_BYTES_MAX} bytes", limit="arguments_bytes_max")
    return arguments


def checked_version(version: int) -> int:
    """A client's number of its arguments. Raises InvalidRequest."""
    if version > NUMBER_MAX:
        raise InvalidRequest("a version of arguments is at most 2^53-1")
    return version


def unwatch_operation(watch: int, space: str, key: str, principal: str) -> Operation:
    """Ends the watch with this id."""
    return Operation(watch, _UNWATCH, space, key, principal)


def list_operation(request: wire.ListRequest, principal: str) -> Operation:
    """A listing, without an id. Raises RejectedError; nothing is affected."""
    check_space(request.space)
    if request.key_prefix:
        check_key(request.key_prefix)
    if request.page_size > PAGE_SIZE_MAX:
        raise TooLarge(f"a page has at most {PAGE_SIZE_MAX} documents", limit="page_size_max")
    token = request.page_token.encode()
    if len(token) > PAGE_TOKEN_BYTES_MAX:
        raise InvalidRequest("this page token was not made here")
    assert len(request.key_prefix) <= KEY_BYTES_MAX
    operation = Operation(0, Kind.LIST.value, request.space, "", principal)
    operation.prefix, operation.page_token = request.key_prefix, token
    operation.page_size = request.page_size or PAGE_SIZE_DEFAULT
    return operation


def aggregate_operation(request: wire.AggregateRequest | wire.FeedRequest, principal: str) -> Operation:
    """A question for an aggregate, without an id. Raises RejectedError; nothing is affected."""
    check_space(request.space)
    if len(request.name) > AGGREGATE_CHARACTERS_MAX or not request.name.isidentifier():
        raise InvalidRequest("an aggregate has the name of its class")
    operation = Operation(0, Kind.QUERY.value, request.space, "", principal)
    operation.aggregate = request.name
    return operation


def aggregate_response(payload: bytes) -> wire.AggregateResponse:
    """An aggregate, from the JSON of a QUERY reply."""
    counted = _decode_counted(payload)
    return wire.AggregateResponse(
        value=bytes(counted.value),
        complete=counted.complete,
        documents=counted.documents,
        left_out=counted.left_out,
    )


def feed_operation(request: wire.FeedRequest, principal: str) -> Operation:
    """A question for the next changes of a feed, without an id. Raises RejectedError; nothing is affected."""
    operation = aggregate_operation(request, principal)
    operation.page = msgspec.json.encode(request.after)
    return operation


def feed_response(payload: bytes) -> wire.FeedResponse:
    """The next changes of a feed, from the JSON of a QUERY reply."""
    fed = _decode_fed(payload)
    return wire.FeedResponse(changes=bytes(fed.changes), after=fed.after, more=fed.more)


def find_operation(space: str, index: str, page: bytes, principal: str) -> Operation:
    """A question for a page of an index, without an id. Raises RejectedError; nothing is affected."""
    check_space(space)
    parts = index.split(".") if len(index) <= 2 * AGGREGATE_CHARACTERS_MAX else []
    if len(parts) != 2 or not all(map(str.isidentifier, parts)):
        raise InvalidRequest(f"an index is named with its aggregate, as in Market.listed, not {index[:64]!r}")
    operation = Operation(0, Kind.QUERY.value, space, "", principal)
    operation.aggregate, operation.page = index, page or b"{}"
    return operation


def find_response(payload: bytes) -> wire.FindResponse:
    """A page of an index, from the JSON of a QUERY reply."""
    found = _decode_found(payload)
    return wire.FindResponse(rows=bytes(found.rows), next=found.next, complete=found.complete, left_out=found.left_out)


def list_response(space: str, payload: bytes) -> wire.ListResponse:
    """A page, from the JSON of a LIST reply: {"documents": [{"key", "epoch", "index"}], "next_page_token"}."""
    page = _decode_page(payload)
    response = wire.ListResponse(next_page_token=page.next_page_token)
    for entry in page.documents:
        summary = response.documents.add()
        summary.document.space = space
        summary.document.key = entry.key
        summary.position.epoch = entry.epoch
        summary.position.index = entry.index
    return response


def checked_position(position: wire.Position) -> tuple[int, int]:
    """(epoch, index). Raises InvalidRequest; nothing is affected."""
    if position.epoch > NUMBER_MAX or position.index > NUMBER_MAX:
        raise InvalidRequest("a position's epoch and index are at most 2^53-1")
    return position.epoch, position.index


def payload_too_large(payload: bytes, bytes_max: int) -> TooLarge:
    return TooLarge(f"the payload has {len(payload)} bytes, at most {bytes_max} are taken", limit="payload_bytes_max")


def _at_least(read: wire.Read) -> wire.Position | None:
    return read.at_least if read.HasField("at_least") else None
