"""gRPC server reflection in both versions that clients use: v1 and the older v1alpha, which have identical messages."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, text_format
from grpc_reflection.v1alpha import reflection_pb2
from grpc_reflection.v1alpha._async import ReflectionServicer

from cluster.foundation.http2.server.call import Call, Method
from cluster.router.calls import conversation
from cluster.router.grpc.unauthenticated_streams import UnauthenticatedStreamLimiter

_ALPHA: Final = reflection_pb2.DESCRIPTOR.services_by_name["ServerReflection"].full_name
SERVICES: Final = (_ALPHA.replace("v1alpha", "v1"), _ALPHA)


def methods(services: Iterable[str], places: UnauthenticatedStreamLimiter) -> dict[str, Method]:
    """The handlers for each service in `SERVICES`, by method name. `services` names the other services to list."""
    servicer = ReflectionServicer((*services, *SERVICES))

    async def info(call: Call) -> None:
        _describe_v1()  # deferred, because it would take a third of a node's startup time
        async with places.place(call):
            async for answer in servicer.ServerReflectionInfo(_requests(call), None):
                await call.write(answer)

    return {"ServerReflectionInfo": conversation("ServerReflectionInfo", reflection_pb2.ServerReflectionRequest, info)}


async def _requests(call: Call) -> AsyncIterator[Any]:
    while (request := await call.read()) is not None:
        yield request


def _describe_v1() -> None:
    """Register a v1 descriptor. Tools look up every listed service, but the Python package describes only v1alpha."""
    pool = descriptor_pool.Default()
    try:
        pool.FindFileContainingSymbol(SERVICES[0])
    except KeyError:
        alpha = descriptor_pb2.FileDescriptorProto()
        reflection_pb2.DESCRIPTOR.CopyToProto(alpha)
        text = text_format.MessageToString(alpha).replace("v1alpha", "v1")
        pool.AddSerializedFile(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString())
