"""AdminService, which dispatches every method to the backend by name, with the request and response as dictionaries.

A dictionary has the fields of the message in admin.proto: integers are int, bytes are bytes, enums are their names, and an
unset message or optional field is None. A new method therefore needs no code here, only an entry in `roles.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import cache, partial
from typing import Any, Final

from google.protobuf.descriptor import EnumDescriptor, MethodDescriptor
from google.protobuf.descriptor_pb2 import MethodOptions
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from cluster.errors import ClusterError
from cluster.foundation.access import Access
from cluster.foundation.http2.server.call import Call, Method
from cluster.ids import check_key, check_space
from cluster.router.auth import audit
from cluster.router.auth.identity import Caller, host_of
from cluster.router.auth.roles import calls_as_delegate, check_role
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.backend import Backend
from cluster.router.calls import Identity, caller_of, decode_message, serialize, single
from cluster.router.grpc.idempotency import reject_marked_retry
from cluster.v1 import admin_pb2

_DESCRIPTOR: Final = admin_pb2.DESCRIPTOR.services_by_name["AdminService"]
SERVICE: Final = _DESCRIPTOR.full_name
NODE_METADATA: Final = "moot-node"
"""The metadata key that routes a call to a node that the caller cannot reach directly."""
PIECE: Final = 1_000
"""How many rows of a response are converted per event-loop iteration."""
REQUEST_BYTES_MAX: Final = dict.fromkeys(("AppendArchived", "InstallArchived", "RestoreDocument"), 48 * 1024 * 1024)
"""The methods with a higher size limit. They must be able to send any state, log entry or checkpoint, and those of the largest
documents exceed the usual limit."""


def methods(backend: Backend, identity: Identity, access: Callable[[], Access]) -> dict[str, Method]:
    """Build the service's handlers, by method name. `access` returns the current access configuration."""
    return {method.name: _method(method, backend, identity, access) for method in _DESCRIPTOR.methods}


def _method(method: MethodDescriptor, backend: Backend, identity: Identity, access: Callable[[], Access]) -> Method:
    request_type: type[Message] = GetMessageClass(method.input_type)
    response_type: type[Message] = GetMessageClass(method.output_type)
    by_token = isinstance(identity, TokenIdentity)  # a node that just started may not know yet that the cluster is secure
    is_repeatable = method.GetOptions().idempotency_level != MethodOptions.IDEMPOTENCY_UNKNOWN

    async def answer(principal: str, request: dict[str, Any], node: str) -> Message:
        _check_names(request)
        named = {"node": node} if node else {}
        return await _from_large_dict(response_type, await backend.admin(method.name, request, principal, **named))

    async def answer_in_secure_cluster(caller: Caller, request: dict[str, Any], node: str, call: Call) -> Message:
        outcome = "CANCELLED"
        principal = caller.principal
        try:
            if isinstance(identity, TokenIdentity) and calls_as_delegate(access(), principal, method.name):
                wanted = request["principal"], request["duration_ms"] // 1000, request["spaces"]
                token, expires_s = identity.delegated_token(call.peer(), call.metadata, *wanted)
                response = response_type(token=token, expires_at_ms=expires_s * 1000)
            else:
                caller.check("")
                check_role(access(), principal, method.name, request)
                response = await answer(principal, request, node)
            outcome = "ok"
            return response
        except Exception as error:
            outcome = error.reason if isinstance(error, ClusterError) else ClusterError.reason
            raise
        finally:
            audit.admin_call(principal, host_of(call.peer()), method.name, request, outcome)

    async def respond(data: bytes, call: Call) -> None:
        if not is_repeatable:
            reject_marked_retry(call, "check the cluster's state, and call again if necessary")
        caller = caller_of(identity, call)
        request = to_dict(decode_message(request_type, data))
        node = _named_node(call)
        if by_token or access().secure:
            response = await answer_in_secure_cluster(caller, request, node, call)
        else:
            response = await answer(caller.principal, request, node)
        call.answer(serialize(response))

    return single(method.name, respond)._replace(message_bytes_max=REQUEST_BYTES_MAX.get(method.name, 0))


def _named_node(call: Call) -> str:
    """The node to which the caller routes the call, or an empty string for this node."""
    return next((str(value) for name, value in call.metadata if name == NODE_METADATA), "")


def _check_names(request: dict[str, Any]) -> None:
    """Validate the space and key in a request. Raises InvalidName."""
    document = request.get("document")
    if isinstance(document, dict):
        check_space(document["space"])
        check_key(document["key"])
    if isinstance(request.get("space"), str):
        check_space(request["space"])


def to_dict(message: Message) -> dict[str, Any]:
    """Convert a message to a dictionary of all declared fields.

    The recursion ends because admin.proto has no recursive types.
    """
    fields: dict[str, Any] = {}
    for name, has_presence, convert in _fields_of(message.DESCRIPTOR):
        if has_presence and not message.HasField(name):
            fields[name] = None
        elif convert is None:
            fields[name] = getattr(message, name)
        else:
            fields[name] = convert(getattr(message, name))
    return fields


@cache
def _fields_of(message: Any) -> list[tuple[str, bool, Callable[[Any], Any] | None]]:
    """Return each field of a message type: its name, whether it can be unset, and its conversion if it needs one."""
    return [(field.name, field.has_presence, _conversion_of(field)) for field in message.fields]


def _conversion_of(field: Any) -> Callable[[Any], Any] | None:
    convert: Callable[[Any], Any]
    if field.message_type is not None:
        if field.message_type.GetOptions().map_entry:
            return lambda entries: dict(entries) if entries else {}  # `dict` is slow even for an empty one
        convert = to_dict
    elif field.enum_type is not None:
        convert = partial(_enum_name, field.enum_type)
    else:
        return list if field.is_repeated else None
    return (lambda items: list(map(convert, items))) if field.is_repeated else convert


def from_dict(message: type[Message], fields: dict[str, Any]) -> Message:
    """Build a message from a dictionary, in which None means unset. Raises ValueError or TypeError for invalid fields."""
    return message(**_without_none(fields))


async def _from_large_dict(message: type[Message], fields: dict[str, Any]) -> Message:
    """Like `from_dict`, but yields to the event loop, because a list can have a row for each of thousands of shards."""
    long = {name: rows for name, rows in fields.items() if isinstance(rows, (list, tuple)) and len(rows) > PIECE}
    found = from_dict(message, {name: value for name, value in fields.items() if name not in long})
    for name, rows in long.items():
        for start in range(0, len(rows), PIECE):
            found.MergeFrom(from_dict(message, {name: rows[start : start + PIECE]}))
            await asyncio.sleep(0)
    return found


def _enum_name(enum: EnumDescriptor, number: int) -> str:
    value = enum.values_by_number.get(number)
    return value.name if value is not None else str(number)


def _without_none(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: _clean(value) for name, value in fields.items() if value is not None}


def _clean(value: Any) -> Any:
    if isinstance(value, dict):
        return _without_none(value)
    if isinstance(value, (list, tuple)):
        return [_clean(item) for item in value]
    return value
