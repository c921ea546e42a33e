"""What all gRPC handlers share: decoding of requests, the caller's identity, and errors as statuses."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from google.protobuf.message import DecodeError, Message

from cluster.errors import ClusterError, InvalidRequest, Unauthenticated
from cluster.gateway import audit
from cluster.gateway.grpc_errors import FailedCall, UnauthenticatedCallFailed, internal_failure, status_of
from cluster.gateway.identity import Caller, host_of
from cluster.gateway.stream_token import StreamToken
from cluster.gateway.token_identity import TokenIdentity
from cluster.http2.call import Call, Conversation, Direct, Single
from cluster.http2.status import Metadata
from cluster.session.failures import failure_of

FIRST_MESSAGE_S: Final = 1.0

RequestT = TypeVar("RequestT", bound=Message)


class Identity(Protocol):
    """Finds out who calls: `identity.InsecureHeader` in a plain cluster, `token_identity.TokenIdentity` in a secure one."""

    def authenticate(self, peer: str, metadata: Any) -> Caller:
        """The caller. Raises Unauthenticated, and Unavailable if that is not known at the moment."""
        ...


def decoded(message: type[RequestT], data: bytes) -> RequestT:
    """The message in these bytes. Raises InvalidRequest."""
    try:
        return message.FromString(data)
    except DecodeError:
        raise InvalidRequest(f"these {len(data)} bytes are not a {message.DESCRIPTOR.full_name}") from None


def caller_of(identity: Identity, call: Call) -> Caller:
    """Raises what `Identity.authenticate` raises."""
    return identity.authenticate(call.peer(), call.metadata)


def has_account(identity: Identity, caller: Caller) -> bool:
    """Whether a caller is somebody, and not `anyone`."""
    return not (isinstance(identity, TokenIdentity) and identity.is_anyone(caller.principal))


def doubt_of(identity: Identity, peer: str, metadata: Metadata) -> UnauthenticatedCallFailed | None:
    """What is wrong with the proof of a caller; None if it has an account."""
    try:
        if isinstance(identity, TokenIdentity):
            identity.check_account(peer, metadata)
        else:
            identity.authenticate(peer, metadata)
    except ClusterError as error:
        return UnauthenticatedCallFailed(error)
    return None


@contextlib.asynccontextmanager
async def while_proven(identity: Identity, call: Call) -> AsyncIterator[StreamToken | None]:
    """Serve a stream for as long as its token counts, which the client may renew. Raises why it does not any more. In a plain
    cluster there is no token.
    """
    if not isinstance(identity, TokenIdentity):
        yield None
        return
    ended: list[ClusterError] = []

    def end(why: ClusterError) -> None:
        ended.append(why)
        limit.reschedule(0)

    proof = StreamToken(identity, call.peer(), call.metadata, end)
    try:
        async with asyncio.timeout(None) as limit:
            yield proof
    except TimeoutError:
        if not ended:
            raise
        raise ended[0] from None
    finally:
        proof.close()


def single(name: str, respond: Callable[[bytes, Call], Awaitable[None]], direct: Direct | None = None) -> Single:
    """A method with one request. An error that `respond` raises ends the call. It gets bytes, so that what strangers send is
    not decoded.
    """

    async def handle(data: bytes, call: Call) -> None:
        try:
            await respond(data, call)
        except Exception as error:
            end(call, error, name)

    return Single(handle, serialize, direct)


def conversation(name: str, request_type: type[Message], converse: Callable[[Call], Awaitable[None]]) -> Conversation:
    """The same with messages in both directions. For invalid bytes `Call.read` raises InvalidRequest."""

    async def handle(call: Call) -> None:
        try:
            await converse(call)
        except Exception as error:
            end(call, error, name)

    return Conversation(handle, serialize, partial(decoded, request_type))


async def partner_of(identity: Identity, call: Call) -> Caller:
    """`caller_of` for a conversation."""
    try:
        return caller_of(identity, call)
    except ClusterError:
        await hear_first_message(call)
        raise


async def hear_first_message(call: Call) -> None:
    """Wait for what a client sends first, before its stream is refused. If the stream ended while gRPC's client still wrote
    that, the client would not know why.
    """
    with contextlib.suppress(TimeoutError, InvalidRequest):
        async with asyncio.timeout(FIRST_MESSAGE_S):
            await call.read()


def end(call: Call, error: Exception, what: str) -> None:
    """End the call with the error's status. An unexpected exception is logged, and the client gets only its id."""
    if isinstance(error, Unauthenticated) and (cause := error.details.get("cause")):
        audit.failed_proof(host_of(call.peer()), what, cause)
    if isinstance(error, FailedCall):
        failure = error.failure
    elif isinstance(error, ClusterError):
        failure = failure_of(error)
    else:
        failure = internal_failure(error, what, call.metadata)
    call.finish(*status_of(failure))


def serialize(message: Message) -> bytes:
    """A message as bytes."""
    return message.SerializeToString()
