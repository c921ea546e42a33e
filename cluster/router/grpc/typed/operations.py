"""Converts a typed request to an operation.

Invariant: the functions of DocumentService build the operation, so both services have the same checks and limits.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

import msgspec

from cluster.errors import InvalidPayload, InvalidRequest
from cluster.foundation.http2.server.call import Call
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.operations import Kind, Operation
from cluster.router.grpc.documents import UNARY, claims_writer
from cluster.router.grpc.idempotency import find_key
from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.methods import MethodKind, Rpc
from cluster.router.grpc.typed.space_api import KEY_MEMBER, PRESENCE_MEMBER
from cluster.router.port_state import PortState
from cluster.router.sessions import codec
from cluster.v1 import documents_pb2 as wire

_CONSISTENCY: Final = {
    "": wire.CONSISTENCY_UNSPECIFIED,
    "linearizable": wire.CONSISTENCY_LINEARIZABLE,
    "at_least": wire.CONSISTENCY_AT_LEAST,
    "any": wire.CONSISTENCY_ANY,
}
_decode_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class Request(msgspec.Struct, gc=False):
    """A parsed request of an authenticated caller. payload: the members of `message`, as JSON."""

    port: PortState
    call: Call
    principal: str
    space: str
    api: Api
    rpc: Rpc
    message: Any
    payload: bytes


def _write(kind: Kind, request: Request, channel: str, payload: bytes, identify: codec.Identify | None = None) -> Operation:
    message = request.message
    key = find_key(message.idempotency_key.encode(), request.call)
    document = codec.DocumentName(request.space, message.key)
    return codec.write_operation(kind, document, channel, payload, key, request.principal, request.port.limits, identify)


def _run_handler(kind: Kind, request: Request) -> Operation:
    return _write(kind, request, request.rpc.channel, request.payload)


def _delete(request: Request) -> Operation:
    return _write(Kind.DELETE, request, "", b"")


def _identify(request: Request) -> Operation:
    claims = msgspec.json.encode({"email": request.message.email, "groups": list(request.message.groups)})
    identify = claims_writer(request.principal, request.port, request.call)
    return _write(Kind.SEND, request, IDENTIFY_CHANNEL, claims, identify)


def _answer(request: Request) -> Operation:
    value = _decode_members(request.payload).get("value")
    if value is None:  # DocumentService would answer with null
        raise InvalidPayload(f"{request.rpc.request.name} needs a value", field="value")
    return _write(Kind.ANSWER, request, "", codec.answer_payload(request.message.ask, bytes(value)))


def _refuse(request: Request) -> Operation:
    return _write(Kind.ANSWER, request, "", codec.refusal_payload(request.message.ask, request.message.reason))


def _document(request: Request) -> wire.Document:
    return wire.Document(space=request.space, key=request.message.key)


def _consistency(request: Request) -> tuple[wire.Consistency.ValueType, wire.Position | None]:
    message = request.message
    names = request.rpc.request.appended
    level = getattr(message, names["consistency"])
    if level not in _CONSISTENCY:
        raise InvalidRequest(f"unknown consistency {level[:32]!r}: use linearizable, at_least or any")
    if not message.HasField(names["at_least"]):
        return _CONSISTENCY[level], None
    at_least = getattr(message, names["at_least"])
    if min(at_least.epoch, at_least.index) < 0:
        raise InvalidRequest("a position's epoch and index must not be negative")
    return _CONSISTENCY[level], wire.Position(epoch=at_least.epoch, index=at_least.index)


def _read(request: Request) -> Operation:
    return codec.read_operation(_document(request), *_consistency(request), request.principal, request.payload)


def _read_blob(request: Request) -> Operation:
    level, at_least = _consistency(request)
    generic = wire.ReadBlobRequest(
        document=_document(request), hash=request.message.hash, consistency=level, at_least=at_least, arguments=request.payload
    )
    return UNARY["ReadBlob"].operation(generic, request.principal, request.port, request.call)


def _watch(request: Request) -> Operation:
    members = _decode_members(request.payload)
    presence = bytes(members.pop(PRESENCE_MEMBER, b""))
    arguments = msgspec.json.encode(members)
    limits = request.port.limits
    return codec.watch_operation(_document(request), None, 0, request.principal, limits, arguments, presence=presence)


def _list(request: Request) -> Operation:
    given = request.message
    generic = wire.ListRequest(
        space=request.space, key_prefix=given.key_prefix, page_size=given.page_size, page_token=given.page_token
    )
    return codec.list_operation(generic, request.principal)


def _feed(request: Request) -> Operation:
    generic = wire.FeedRequest(space=request.space, name=request.rpc.channel, after=request.message.after)
    return codec.feed_operation(generic, request.principal)


def _find(request: Request) -> Operation:
    return codec.find_operation(request.space, request.rpc.channel, _page(request), request.principal)


def _aggregate(request: Request) -> Operation:
    generic = wire.AggregateRequest(space=request.space, name=request.rpc.channel, page=_page(request))
    return codec.measures_operation(generic, request.principal)


def _watch_query(request: Request) -> Operation:
    space = wire.Document(space=request.space)
    limits = request.port.limits
    return codec.watch_operation(space, None, 0, request.principal, limits, _page(request), query=request.rpc.channel)


def _page(request: Request) -> bytes:
    """Return the `page` of the generic request for a query."""
    name = request.rpc.channel
    query = request.api.queries[name]
    page = msgspec.json.decode(request.payload)
    if "sort" in query:
        fixed = page.get("where", {}).keys() - query["search"]
        bounded = next((field for field in query["sort"] if field not in fixed), KEY_MEMBER)
        for end in ("start", "stop"):
            if end not in page:
                continue
            if page[end].keys() != {bounded}:  # the generic request names no field, so the value would bound another
                raise InvalidRequest(f"{name}: with this `where`, `{end}` must set only {bounded.lstrip('-')}")
            page[end] = page[end][bounded]

        message = request.message
        options = {"limit": message.page_size, "after": message.page_token, "reverse": message.reverse}
        page |= {option: value for option, value in options.items() if value}
    return msgspec.json.encode(page) if page else b""


OPERATIONS: Final[dict[MethodKind, Callable[[Request], Operation]]] = {
    MethodKind.CREATE: partial(_run_handler, Kind.CREATE),
    MethodKind.READ: _read,
    MethodKind.WATCH: _watch,
    MethodKind.DELETE: _delete,
    MethodKind.SEND: partial(_run_handler, Kind.SEND),
    MethodKind.LIST: _list,
    MethodKind.IDENTIFY: _identify,
    MethodKind.REFUSE: _refuse,
    MethodKind.ANSWER: _answer,
    MethodKind.FEED: _feed,
    MethodKind.FIND: _find,
    MethodKind.AGGREGATE: _aggregate,
    MethodKind.WATCH_QUERY: _watch_query,
    MethodKind.DOWNLOAD: _read_blob,
}
"""Builds the first operation of each kind of method, except those of workers and uploads. Raises ClusterError."""
