"""Tests of the warnings about deployments that break typed clients."""

import pytest

from cluster.router.grpc.typed.changes import typed_client_warnings
from tests.router.grpc.typed.awkward_names import HEAD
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


def shop(fields, options=""):
    lines = "".join(f"    {name}: int = field.public(0)\n" for name in fields.split())
    handler = "    @on.message\n    def close(self, ctx: Command) -> None: ...\n"
    return load(f"{HEAD}class Shop(Document, {options}):\n    gate = anyone\n{lines}{handler}")


@pytest.mark.parametrize(
    ("before", "after"), [("цена остаток", "остаток цена"), ("цена", "скидка цена"), ("цена", "скидка"), ("a_b ab", "ab a_b")]
)
def test_a_name_that_moves_to_another_member_has_a_warning(before, after):
    assert typed_client_warnings(shop(before), shop(after), "app")
    assert typed_client_warnings(shop(before), shop(f"{before} added"), "app") == []


def test_chosen_names_are_stable_and_warn_only_when_they_change():
    chosen = "grpc_names={'цена': 'price', 'остаток': 'stock', 'close': 'finish'}"
    assert typed_client_warnings(shop("цена остаток", chosen), shop("скидка остаток цена", chosen), "app") == []
    method, field = typed_client_warnings(shop("цена"), shop("цена", chosen), "app")
    assert "Close is now Finish" in method
    assert "AppView.x is now price" in field


def test_code_without_a_service_warns_only_if_there_was_one():
    working, colliding = load(SOURCE), load(COLLIDING)
    (warning,) = typed_client_warnings(working, colliding, "app")
    assert "same protobuf number" in warning
    assert typed_client_warnings(colliding, working, "app") == []
    assert typed_client_warnings(working, colliding, "cluster") == []


def test_a_warning_says_whether_the_old_name_now_means_another_member():
    (renamed,) = typed_client_warnings(shop("цена"), shop("цена", "grpc_names={'цена': 'price'}"), "app")
    (reused,) = typed_client_warnings(shop("цена"), shop("скидка цена"), "app")
    assert ["x means another member" in each for each in (renamed, reused)] == [False, True]
