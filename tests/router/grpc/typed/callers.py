"""A stock gRPC client of a typed service, which learns the messages through reflection."""

from __future__ import annotations

import grpc
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.rpc import error_details_pb2, status_pb2
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from cluster.router.grpc.typed.api import service_of, space_service_of

ALICE = (("moot-principal", "alice@acme"),)


class TypedCaller:
    def __init__(self, channel, space, files, metadata):
        self.channel, self.metadata, self.pool = channel, metadata, descriptor_pool.DescriptorPool()
        self.file = descriptor_pb2.FileDescriptorProto.FromString(files[0])
        for data in reversed(files):
            self.pool.AddSerializedFile(data)
        self.service = self.pool.FindServiceByName(service_of(space))
        self.space_service = self.pool.FindServiceByName(space_service_of(space))

    def __call__(self, name, key, *, metadata=None, timeout=30, **fields):
        method = self.service.methods_by_name[name]
        request, response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
        kind = self.channel.unary_stream if name == "Watch" else self.channel.unary_unary
        call = kind(f"/{self.service.full_name}/{name}", request.SerializeToString, response.FromString)
        return call(request(key=key, **fields), metadata=self.metadata if metadata is None else metadata, timeout=timeout)

    def in_space(self, name, frames=None, **fields):
        """Call a method of the second service. frames: the fields of each message, unless the test writes them."""
        method = self.space_service.methods_by_name[name]
        request, response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
        sides = ["stream" if streams else "unary" for streams in (method.client_streaming, method.server_streaming)]
        kind = getattr(self.channel, "_".join(sides))
        call = kind(f"/{self.space_service.full_name}/{name}", request.SerializeToString, response.FromString)
        given = request(**fields)
        if method.client_streaming:
            given = frames and (request(**each) for each in frames)
        return call(given, metadata=self.metadata, timeout=30)

    def message(self, name, **fields):
        return message_factory.GetMessageClass(self.pool.FindMessageTypeByName(f"{self.file.package}.{name}"))(**fields)

    def unpack(self, detail):
        return message_factory.GetMessageClass(self.pool.FindMessageTypeByName(detail.TypeName())).FromString(detail.value)


async def reflect(channel, metadata, **request):
    ask = reflection_pb2_grpc.ServerReflectionStub(channel).ServerReflectionInfo
    (answer,) = [each async for each in ask(iter([reflection_pb2.ServerReflectionRequest(**request)]), metadata=metadata)]
    return answer


async def discover(channel, space, metadata=ALICE):
    answer = await reflect(channel, metadata, file_containing_symbol=service_of(space))
    assert not answer.HasField("error_response"), answer
    return TypedCaller(channel, space, answer.file_descriptor_response.file_descriptor_proto, metadata)


async def details_of(call):
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    return status_pb2.Status.FromString(raised.value.trailing_metadata()["grpc-status-details-bin"]).details


async def error_of(call):
    """The reason why a call fails, and whether it was applied."""
    info = error_details_pb2.ErrorInfo.FromString((await details_of(call))[0].value)
    return info.reason, info.metadata["applied"]
