"""What all gRPC handlers share: decoding of requests, the caller's identity, and errors as statuses."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Any, Final, NoReturn, Protocol, TypeVar

import grpc
from google.protobuf.message import DecodeError, Message
from grpc import aio

from cluster.errors import ClusterError, InvalidRequest, Unauthenticated
from cluster.gateway import audit
from cluster.gateway.grpc_errors import Doubted, FailedCall, abort, internal_failure
from cluster.gateway.identity import Caller, host_of
from cluster.gateway.stream_proof import StreamProof
from cluster.gateway.token_identity import TokenIdentity
from cluster.http2.call import Call
from cluster.http2.status import Metadata
from cluster.session.failures import failure_of

logger = logging.getLogger(__name__)

FIRST_MESSAGE_S: Final = 1.0

RequestT = TypeVar("RequestT", bound=Message)
ResponseT = TypeVar("ResponseT", bound=Message)

Context = Call
"""What a handler is given of its call."""


class Identity(Protocol):
    """Finds out who calls: `identity.InsecureHeader` in a plain cluster, `token_identity.TokenIdentity` in a secure one."""

    def authenticate(self, peer: str, metadata: Any) -> Caller:
        """The caller. Raises Unauthenticated, and Unavailable if that is not known at the moment."""
        ...


def decoded(message: type[RequestT], data: bytes) -> RequestT:
    """The message in these bytes. Raises InvalidRequest; gRPC itself would answer INTERNAL."""
    try:
        return message.FromString(data)
    except DecodeError:
        raise InvalidRequest(f"these {len(data)} bytes are not a {message.DESCRIPTOR.full_name}") from None


def _tolerant(message: type[RequestT]) -> Callable[[bytes], RequestT | InvalidRequest]:
    """A deserializer that returns the error for bytes that are no such message."""

    def decode(data: bytes) -> RequestT | InvalidRequest:
        try:
            return decoded(message, data)
        except InvalidRequest as error:
            return error

    return decode


def caller_of(identity: Identity, context: Context) -> Caller:
    """Raises what `Identity.authenticate` raises."""
    return identity.authenticate(context.peer(), context.invocation_metadata() or ())


def has_account(identity: Identity, caller: Caller) -> bool:
    """Whether a caller is somebody, and not `anyone`."""
    return not (isinstance(identity, TokenIdentity) and identity.is_anyone(caller.principal))


def doubt_of(identity: Identity, peer: str, metadata: Metadata) -> Doubted | None:
    """What is wrong with the proof of a caller; None if it has an account."""
    try:
        if isinstance(identity, TokenIdentity):
            identity.check_account(peer, metadata)
        else:
            identity.authenticate(peer, metadata)
    except ClusterError as error:
        return Doubted(error)
    return None


@contextlib.asynccontextmanager
async def while_proven(identity: Identity, context: Context) -> AsyncIterator[StreamProof | None]:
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

    proof = StreamProof(identity, context.peer(), context.invocation_metadata() or (), end)
    try:
        async with asyncio.timeout(None) as limit:
            yield proof
    except TimeoutError:
        if not ended:
            raise
        raise ended[0] from None
    finally:
        proof.close()


def remaining_ms(context: Context) -> float | None:
    """Milliseconds until the caller's deadline; None if it has none."""
    seconds = context.time_remaining()
    return None if seconds is None else max(0.0, seconds * 1000)


def unary_method(
    name: str,
    request_type: type[RequestT],
    identity: Identity,
    call: Callable[[RequestT, Caller, float | None], Awaitable[ResponseT]],
) -> grpc.RpcMethodHandler[Any, Any]:
    """A unary-unary handler. `call(request, caller, remaining_ms)` returns the response or raises ClusterError.

    What strangers send is not decoded.
    """

    async def handle(data: bytes, context: Context) -> ResponseT:
        try:
            caller = caller_of(identity, context)
            return await call(decoded(request_type, data), caller, remaining_ms(context))
        except Exception as error:
            await end(context, error, name)

    return grpc.unary_unary_rpc_method_handler(handle, response_serializer=serialize)


def stream_method(
    name: str,
    request_type: type[RequestT],
    identity: Identity,
    call: Callable[[RequestT, Caller], AsyncGenerator[ResponseT]],
) -> grpc.RpcMethodHandler[Any, Any]:
    """A unary-stream handler. `call(request, caller)` yields responses; a ClusterError that it raises ends the call."""

    async def handle(data: bytes, context: Context) -> None:
        try:
            caller = caller_of(identity, context)
            responses = call(decoded(request_type, data), caller)
            async with while_proven(identity, context), contextlib.aclosing(responses):
                async for response in responses:
                    await context.write(response)
                    del response  # the next one may take long
        except Exception as error:
            await end(context, error, name)

    return grpc.unary_stream_rpc_method_handler(handle, response_serializer=serialize)


def conversation_method(
    name: str,
    request_type: type[RequestT],
    identity: Identity,
    call: Callable[[Caller, Context, StreamProof | None], Awaitable[None]],
) -> grpc.RpcMethodHandler[Any, Any]:
    """A stream-stream handler. `call` reads and writes through the context; for invalid bytes `read` returns an
    InvalidRequest. It renews the proof with the tokens that the client sends.
    """

    async def handle(_requests: object, context: Context) -> None:
        try:
            try:
                caller = caller_of(identity, context)
            except ClusterError:
                await hear_first_message(context)
                raise
            async with while_proven(identity, context) as proof:
                await call(caller, context, proof)
        except Exception as error:
            await end(context, error, name)

    return grpc.stream_stream_rpc_method_handler(
        handle, request_deserializer=_tolerant(request_type), response_serializer=serialize
    )


def open_method(
    name: str, request_type: type[RequestT], call: Callable[[Context], Awaitable[None]]
) -> grpc.RpcMethodHandler[Any, Any]:
    """The same for a stream whose messages say who calls."""

    async def handle(_requests: object, context: Context) -> None:
        try:
            await call(context)
        except Exception as error:
            await end(context, error, name)

    return grpc.stream_stream_rpc_method_handler(
        handle, request_deserializer=_tolerant(request_type), response_serializer=serialize
    )


async def hear_first_message(context: Context) -> None:
    """Wait for what a client sends first, before its stream is refused. If the stream ended while gRPC's client still wrote
    that, the client would not know why.
    """
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(FIRST_MESSAGE_S):
            await context.read()


async def end(context: Context, error: Exception, what: str) -> NoReturn:
    """Abort the call with the error's status. An unexpected exception is logged, and the client gets only its id."""
    if isinstance(error, Unauthenticated) and (cause := error.details.get("cause")):
        audit.failed_proof(host_of(context.peer()), what, cause)
    if isinstance(error, FailedCall):
        await abort(context, error.failure)
    if isinstance(error, ClusterError):
        await abort(context, failure_of(error))
    if isinstance(error, (aio.AbortError, asyncio.CancelledError)):
        raise error
    await abort(context, internal_failure(error, what, context.invocation_metadata() or ()))


def serialize(message: Message) -> bytes:
    """A message as bytes."""
    return message.SerializeToString()
