"""Tests that parsing a request in parts gives the result of the protobuf runtime, for valid and for damaged requests."""

import pytest
from google.protobuf import json_format

from cluster.errors import InvalidPayload, InvalidRequest
from cluster.router.grpc.typed import translator
from cluster.router.grpc.typed.translator import Translator
from tests.router.grpc.typed.random_classes import Author, members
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
