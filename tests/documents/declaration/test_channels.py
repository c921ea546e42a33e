"""Tests that a channel's typed decoder yields exactly the arguments and errors of its parameters' types."""

from __future__ import annotations

import itertools

import msgspec
import pytest

from cluster.documents.declaration.channels import Channel, Parameter
from cluster.documents.state import state_type
from cluster.documents.state.types import OptionalType
from cluster.documents.state.values.scalars import SCALARS
from cluster.documents.state.values.tally import ADDED

TYPES = [*(state_type(kind, owner=object) for kind in SCALARS), ADDED]
NUMBERS = [0, 1, -1, 2**53, 2**53 + 1, 2**63 - 1, 2**63, -(2**63), -(2**63) - 1, 2**64, 0.5, 1.0, -0.0, 1e300]
VALUES = [
    *(msgspec.json.encode(value) for value in [*NUMBERS, None, True, "", "é\n", "12", str(2**60), "a@b", [], {}]),
    *(b"-0", b"1e999", b'"\\ud800"', b'"\\u0061"', b'"\xff"', b"1 "),
]
SHAPES = [b'{"a":%s}', b'{"a":%s,"b":true}', b'{"b":true,"a":%s}', b'{"a":%s,"unknown":1}', b'{"a":%s,"b":1}']


def outcome(decode, payload):
    try:
        return repr(decode(payload))
    except (TypeError, ValueError, msgspec.DecodeError) as error:
        return repr(error)


@pytest.mark.parametrize("kind", [*TYPES, *map(OptionalType, TYPES)], ids=repr)
def test_arguments_are_what_the_types_of_the_parameters_make_of_the_payload(kind):
    parameters = (Parameter("a", kind, True), Parameter("b", state_type(bool, owner=object), False))
    channel = Channel("go", print, parameters, None)

    def convert(payload):
        given = msgspec.json.decode(payload)
        return given | {one.name: one.type.from_json(given[one.name]) for one in parameters if one.name in given}

    for shape, value in itertools.product(SHAPES, VALUES):
        assert outcome(channel.arguments, shape % value) == outcome(convert, shape % value), shape % value
