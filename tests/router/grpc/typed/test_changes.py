"""Tests of the warnings about deployments that break typed clients."""

import pytest

from cluster.documents.deploy.warnings.notices import texts_of
from cluster.router.grpc.typed.changes import typed_changes
from tests.router.grpc.typed.awkward_names import HEAD
from tests.router.grpc.typed.random_classes import load
from tests.upgrade.typed_mapping import SOURCE

COLLIDING = SOURCE.replace("key: str", "a2884: int, a12051: int")
"""These two parameters have the same field number."""


def typed_client_warnings(before, after, space):
    """The warnings about a change that needs no consent."""
    warnings, effects = typed_changes(before, after, space)
    assert effects == []
    return texts_of(warnings)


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


@pytest.mark.parametrize(("before", "after"), [("цена остаток", "остаток цена"), ("цена", "скидка цена"), ("цена", "скидка")])
def test_a_name_that_moves_to_another_member_needs_consent(before, after):
    assert typed_changes(shop(before), shop(after), "app").effects
    assert typed_client_warnings(shop(before), shop(f"{before} added"), "app") == []


def test_names_that_change_with_the_order_have_a_warning():
    assert len(typed_client_warnings(shop("a_b ab"), shop("ab a_b"), "app")) == 2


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


def test_a_method_or_refusal_that_takes_over_a_name_needs_consent():
    def shop_with(first, second):
        refusals = "from moot import Refused\nclass Late(Refused): pass\nclass Early(Refused): pass\n"
        names = {"open": first, "close": second, "Late": first, "Early": second}
        handlers = "".join(f"    @on.message\n    def {name}(self, ctx: Command) -> None: ...\n" for name in ("open", "close"))
        return load(f"{HEAD}{refusals}class Shop(Document, grpc_names={names}):\n    gate = anyone\n{handlers}")

    effects = typed_changes(shop_with("one", "two"), shop_with("two", "one"), "app").effects
    assert "app: grpc-name: One would mean close instead of open; give each its own name with grpc_names" in effects
    assert any("OneRefusal would mean Early instead of Late" in each for each in effects)
