"""Tests that parsing a request in parts gives the result of the protobuf runtime, for valid and for damaged requests."""

import pytest
from google.protobuf import json_format
from google.protobuf.descriptor_pb2 import DescriptorProto
from google.protobuf.struct_pb2 import Value

from cluster.errors import InvalidPayload, InvalidRequest
from cluster.router.grpc.typed import translator
from cluster.router.grpc.typed.large_requests import DEPTH_MAX, FIELD_BYTES, PARSED_BYTES_MAX, LargeMessage, parse_request
from cluster.router.grpc.typed.translator import Translator
from tests.router.grpc.typed.random_classes import HEAD, Author, load, members
from tests.seeds import seeds


def outcome(server, data):
    try:
        request, payload = server.request(server.api.methods["Echo"], data)
    except (InvalidRequest, InvalidPayload):  # which of two faults is found first depends on the order of parsing
        return None
    return request.key, request.idempotency_key, payload


@pytest.mark.parametrize("seed", seeds(range(10)))
def test_a_request_in_parts_equals_the_whole_request(seed, monkeypatch):
    author = Author(seed)
    kinds = author.kinds(3)
    schema = author.program(kinds).schema()
    whole = Translator(schema, "app")
    monkeypatch.setattr(translator, "whole_bytes_max", lambda fields_max: seed % 2 * 16)
    in_parts = Translator(schema, "app")

    def request():
        return json_format.ParseDict({"key": "a", **members(kinds)[1]}, whole.classes["EchoRequest"]()).SerializeToString()

    for _ in range(20):
        data = request()
        assert outcome(whole, data) is not None
        at = author.random.randrange(len(data))
        merged, cut, changed = data + request(), data[:at], data[:at] + author.random.randbytes(1) + data[at + 1 :]
        for each in (data, merged, cut, changed):
            assert outcome(in_parts, each) == outcome(whole, each), each


def test_only_a_message_above_the_limit_that_can_contain_others_is_parsed_in_parts():
    def is_in_parts(size):
        return isinstance(parse_request(DescriptorProto, "Request", data, size), LargeMessage)

    fitting = DescriptorProto(name="x" * 8)
    larger = DescriptorProto(name="x" * 9)
    flat = DescriptorProto.ReservedRange(start=-1, end=-1)
    data = DescriptorProto(nested_type=[fitting, larger], reserved_range=[flat]).SerializeToString()
    assert [is_in_parts(len(data)), is_in_parts(len(data) - 1)] == [False, True]

    request = parse_request(DescriptorProto, "Request", data, fitting.ByteSize())
    assert [type(each) for each in request.nested_type] == [DescriptorProto, LargeMessage]
    assert list(request.reserved_range) == [flat]


def test_nesting_is_limited_as_in_the_runtime():
    def innermost(depth):
        """Values and lists alternate, so every second level is a repeated field."""
        outermost = Value()
        message = outermost
        for level in range(depth):
            message = message.values.add() if level % 2 else message.list_value
        message.MergeFromString(b"\x0a\x00" if depth % 2 else b"\x20\x01")

        parsed = parse_request(Value, "Request", outermost.SerializeToString(), 0)
        for level in range(depth):
            parsed = next(iter(parsed.values)) if level % 2 else parsed.list_value
        return parsed

    assert innermost(DEPTH_MAX).bool_value
    with pytest.raises(InvalidRequest, match="cannot decode"):
        innermost(DEPTH_MAX + 1)


def test_the_widest_message_of_a_space_decides_how_much_is_parsed_at_once():
    """An empty record takes two bytes in a request, but room for a header and all its fields in memory."""
    fields = "".join(f"    field{number}: int = 0\n" for number in range(62))
    handler = "    @on.message\n    def put(self, ctx: Command, wide: Wide) -> None: ...\n"
    server = Translator(
        load(f"{HEAD}class Wide(Record):\n{fields}class App(Document):\n    gate = anyone\n{handler}").schema(), "app"
    )
    size = 2 * PARSED_BYTES_MAX // (64 * FIELD_BYTES)

    def is_in_parts(size):
        data = server.classes["PutRequest"](key="x" * (size - 3)).SerializeToString()
        return isinstance(server.request(server.api.methods["Put"], data)[0], LargeMessage)

    assert [is_in_parts(size), is_in_parts(size + 1)] == [False, True]


def test_a_length_of_more_than_ten_bytes_is_rejected():
    with pytest.raises(InvalidRequest, match="cannot decode"):
        parse_request(DescriptorProto, "Request", b"\x1a" + b"\x80" * 10 + b"\x00", 0)
