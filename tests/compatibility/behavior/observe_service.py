"""The steps of a gRPC scenario, which call a node of the release under test with grpcio."""

import json
import os

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.json_format import MessageToDict, ParseDict
from google.protobuf.message_factory import GetMessageClass
from google.rpc.error_details_pb2 import ErrorInfo
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase
from grpc_status import rpc_status

from tests.compatibility.behavior.observe_project import error_of, moot

TIMEOUT_S = 60
KEY = "k"
READS = ("Read", "Watch")
POSITIONS = ("position", "base")
"""These depend on the timing of a node's own commands."""


def failure_of(error):
    """What a program can branch on. The wording may improve."""
    failure = {"code": error.code().name}
    if status := rpc_status.from_call(error):
        info = ErrorInfo()
        status.details[0].Unpack(info)
        failure |= {"reason": info.reason, "details": [each.type_url for each in status.details]}
        failure |= {name: info.metadata.get(name) for name in ("applied", "retryable")}
    return {"error": failure}


def layout_of(message):
    """The fields that generated stubs depend on."""
    return {
        each.name: {"number": each.number, "type": each.type, "of": each.message_type and layout_of(each.message_type)}
        for each in message.fields
    }


class Service:
    """A space on a real node. Reflection supplies all messages."""

    def __init__(self, name, folder, channel):
        self.name = name
        self.folder = folder
        self.channel = channel
        self.pool = DescriptorPool(ProtoReflectionDescriptorDatabase(channel))

    def deploy(self):
        return error_of(moot("space", "deploy", self.name, str(self.folder / f"{self.name}.py")))

    def typed_service(self):
        return self.pool.FindServiceByName(f"{self.name}.v1.{self.name.capitalize()}Service")

    def reflect(self):
        methods = self.typed_service().methods
        return {each.name: {"request": layout_of(each.input_type), "response": layout_of(each.output_type)} for each in methods}

    def typed(self, method, parameters, who, keys):
        described = self.typed_service().methods_by_name[method]
        request = ParseDict({"key": KEY, **parameters}, GetMessageClass(described.input_type)())
        return self.call(described, request, who, keys)

    def generic(self, method, parameters, who, keys):
        methods = self.pool.FindServiceByName("cluster.v1.DocumentService").methods_by_name
        described = methods.get(method, methods["Send"])
        request = GetMessageClass(described.input_type)(document={"space": self.name, "key": KEY})
        if described.name == "Send":
            request.channel = method.lower()
            request.payload = json.dumps(parameters).encode()
        return self.call(described, request, who, keys)

    def call(self, method, request, who, keys):
        """The outcome of a call, or the first response of a watch. keys: the idempotency key in the field and in the header."""
        metadata = [("moot-principal", who)]
        if "header" in keys:
            metadata.append(("idempotency-key", keys["header"]))
        if "field" in keys and method.name not in READS:
            is_text = isinstance(request.idempotency_key, str)
            request.idempotency_key = keys["field"] if is_text else keys["field"].encode()

        path = f"/{method.containing_service.full_name}/{method.name}"
        stream = self.channel.unary_stream(path, None, GetMessageClass(method.output_type).FromString)
        responses = stream(request.SerializeToString(), metadata=metadata, timeout=TIMEOUT_S)
        try:
            response = MessageToDict(next(responses))
        except grpc.RpcError as error:
            return {"result": failure_of(error)}
        finally:
            responses.cancel()
        return {"result": {"value": {name: name in POSITIONS or value for name, value in response.items()}}}


def observe_service(scenario, folder):
    """Yield the observations of each step."""
    with grpc.insecure_channel(os.environ["MOOT_ADDRESS"], options=[("grpc.enable_http_proxy", 0)]) as channel:
        service = Service(scenario.name, folder, channel)
        for verb, *arguments in scenario.steps:
            yield getattr(service, verb)(*arguments)
