"""Tests of the warnings about deployments that break typed clients."""

import pytest

from cluster.router.grpc.typed.changes import typed_client_warnings
from tests.router.grpc.typed.random_classes import load
from tests.upgrade.typed_mapping import SOURCE

COLLIDING = SOURCE.replace("key: str", "a2884: int, a12051: int")
"""These two parameters have the same field number."""


@pytest.mark.parametrize(
    ("edits", "subjects"),
    [
        ({"a: int, b: float": "b: float, a: int | None", "a: Suit": "a: str", "Builder": "Maker"}, []),
        ({"a: int,": "a: Decimal,", "f: datetime": "f: str"}, ["ScalarsRequest.a", "ScalarsRequest.f"]),
        ({"tuple[int, ...]": "list[int | None]"}, ["ListsRequest.c"]),
        ({"Builder": "Maker", "name: str": "name: int"}, ["BuilderType.name"]),
        ({"cents: int": "cents: float"}, ["TooDearRefusal.cents", "Sold.cents"]),
        ({"def strings": "def addItem"}, ["addItem", "add_item"]),
    ],
)
def test_warnings_name_what_breaks(edits, subjects):
    source = SOURCE
    for old, new in edits.items():
        assert old in source
        source = source.replace(old, new)
    assert [each.split()[1] for each in typed_client_warnings(load(SOURCE), load(source), "app")] == subjects


def test_code_without_a_service_warns_only_if_there_was_one():
    working, colliding = load(SOURCE), load(COLLIDING)
    (warning,) = typed_client_warnings(working, colliding, "app")
    assert "same protobuf number" in warning
    assert typed_client_warnings(colliding, working, "app") == []
    assert typed_client_warnings(working, colliding, "cluster") == []
