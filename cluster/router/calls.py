"""Helpers for all gRPC handlers: request decoding, authentication, and conversion of errors to statuses."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from google.protobuf.message import DecodeError, Message

from cluster.errors import ClusterError, InvalidRequest, Unauthenticated
from cluster.foundation.frozen_heap import drop_frames
from cluster.foundation.http2.server.call import BidiStreamingMethod, Call, FastPath, UnaryRequestMethod
from cluster.foundation.http2.status import Metadata
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure
from cluster.router.auth import audit
from cluster.router.auth.identity import Caller, host_of
from cluster.router.auth.stream_token import StreamToken
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.grpc_errors import FailedCall, UnauthenticatedCallFailed, internal_failure, status_of

FIRST_MESSAGE_S: Final = 1.0

RequestT = TypeVar("RequestT", bound=Message)


class Identity(Protocol):
    """The interface for authenticating callers.

    A plain cluster uses `identity.InsecureHeader`, and a secure cluster uses `token_identity.TokenIdentity`.
    """

    def authenticate(self, peer: str, metadata: Any) -> Caller:
        """Return the caller. Raises Unauthenticated, or Unavailable if the credentials cannot be verified right now."""
        ...


def decode_message(message: type[RequestT], data: bytes) -> RequestT:
    """Decode a protobuf message. Raises InvalidRequest."""
    try:
        return message.FromString(data)
    except DecodeError:
        raise InvalidRequest(f"cannot decode {len(data)} bytes as {message.DESCRIPTOR.full_name}") from None


def caller_of(identity: Identity, call: Call) -> Caller:
    """Authenticate the caller of a call. Propagates errors from `Identity.authenticate`."""
    return identity.authenticate(call.peer(), call.credentials)


def has_account(identity: Identity, caller: Caller) -> bool:
    """Whether the caller is a specific user rather than a guest or the anonymous principal `anyone`."""
    return not (isinstance(identity, TokenIdentity) and identity.is_anyone(caller.principal))


def find_auth_error(identity: Identity, peer: str, metadata: Metadata) -> UnauthenticatedCallFailed | None:
    """Return the authentication error for these headers, or None if the caller has an account."""
    try:
        if isinstance(identity, TokenIdentity):
            identity.check_account(peer, metadata)
        else:
            identity.authenticate(peer, metadata)
    except ClusterError as error:
        return UnauthenticatedCallFailed(error)
    return None


@contextlib.asynccontextmanager
async def while_token_valid(identity: Identity, call: Call) -> AsyncIterator[StreamToken | None]:
    """Serve a stream while its token is valid, and raise the cause once it is not. The client may renew the token.

    Yields None in a plain cluster, which has no tokens.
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


def single(name: str, respond: Callable[[bytes, Call], Awaitable[None]], direct: FastPath | None = None) -> UnaryRequestMethod:
    """Build a method that takes one request. An exception from `respond` ends the call with the corresponding status.

    `respond` receives raw bytes, so that requests from unauthenticated clients are never decoded.
    """

    async def handle(data: bytes, call: Call) -> None:
        try:
            await respond(data, call)
        except Exception as error:
            end(call, error, name)

    return UnaryRequestMethod(handle, serialize, direct)


def conversation(name: str, request_type: type[Message], converse: Callable[[Call], Awaitable[None]]) -> BidiStreamingMethod:
    """Build a bidirectional streaming method, like `single`. `Call.read` raises InvalidRequest for an undecodable message."""

    async def handle(call: Call) -> None:
        try:
            await converse(call)
        except Exception as error:
            end(call, error, name)

    return BidiStreamingMethod(handle, serialize, partial(decode_message, request_type))


async def authenticate_stream(identity: Identity, call: Call) -> Caller:
    """Like `caller_of`, for a bidirectional streaming call."""
    try:
        return caller_of(identity, call)
    except ClusterError:
        await hear_first_message(call)
        raise


async def hear_first_message(call: Call) -> None:
    """Wait for the client's first message before rejecting its stream.

    A gRPC client that is still writing when the stream ends would not see the status.
    """
    with contextlib.suppress(TimeoutError, InvalidRequest):
        async with asyncio.timeout(FIRST_MESSAGE_S):
            await call.read()


def end(call: Call, error: Exception, description: str, amend: Callable[[Failure], Failure] | None = None) -> None:
    """End a call with the error's status. An unexpected exception is logged, and the client gets only an error ID."""
    if isinstance(error, Unauthenticated) and (cause := error.details.get("cause")):
        audit.failed_proof(host_of(call.peer()), description, cause)
    if isinstance(error, FailedCall):
        failure = error.failure
    elif isinstance(error, ClusterError):
        failure = failure_of(error)
    else:
        failure = internal_failure(error, description, call.metadata)

    if amend:
        failure = amend(failure)
    call.finish(*status_of(failure))
    drop_frames(error)


def serialize(message: Message) -> bytes:
    """Encode a protobuf message."""
    return message.SerializeToString()
