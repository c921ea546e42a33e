"""Tests of the warnings about deployments that break typed clients, and of the changes that need consent."""

import pytest

from cluster.documents.deploy.warnings.notices import texts_of
from cluster.router.grpc.typed.changes import typed_changes
from cluster.router.grpc.typed.translator import Translator
from cluster.v1.documents_pb2 import LeasedAsk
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
        ({"def strings": "def addItem"}, ["Strings", "addItem", "add_item", "Upload", "Download"]),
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


BANK = f"""{HEAD}
from datetime import timedelta
from moot import Aggregate, Maybe, Record, measure, read
class OpenDoor(Record):
    door: int
class Usage(Record):
    used: int
class Bank(Document):
    gate = anyone
    street: str = field.public("")
    @on.message
    def open(self, ctx: Command) -> None:
        ctx.ask(ctx.sender, OpenDoor(1), then=self.opened, within=timedelta(hours=1))
    @on.answer
    def opened(self, ctx: Command, done: Maybe[bool]) -> None: ...
    @read.export
    def usage(self) -> Usage:
        return Usage(0)
class Banks(Aggregate, source=Bank.usage):
    gate = anyone
    size = measure.count()
"""
UNTYPED = {"OpenDoor(1)": "[OpenDoor(1)][0]"}
VIEW = "\n    @read.view\n    def street(self) -> str:\n        return self.road"


def bank(edits):
    source = BANK
    for old, new in edits.items():
        assert old in source
        source = source.replace(old, new)
    return load(source)


@pytest.mark.parametrize(
    ("edits", "effect"),
    [
        ({"door: int": "number: int"}, "OpenDoor.door would read as zero in an ask"),
        ({"door: int": "door: int | None"}, "OpenDoor.door would read as zero if it is None"),
        ({"door: int": "door: int = field.private(0)"}, "OpenDoor.door would read as zero if it is hidden"),
        ({"opened": "unlocked"}, "AsksResponse.opened would read as zero in the asks for unlocked"),
        (UNTYPED, "AsksResponse.opened would read as zero in an ask"),
    ],
)
def test_an_unset_field_that_a_client_takes_for_a_value_needs_consent(edits, effect):
    (found,) = typed_changes(bank({}), bank(edits), "app").effects
    assert f"app: grpc-stubs: with existing stubs, {effect};" in found


@pytest.mark.parametrize(
    "edits",
    [
        {"door: int": "door: int\n    loud: bool = False"},
        {"OpenDoor": "Unlock", "done:": "result:"},
        {"door: int": "door: int\n    pin: int = field.private(0)"},
        {"-> Usage": "-> int"},
        {"used: int": "taken: int", "size =": "total ="},
        {'street: str = field.public("")': 'road: str = field.public("", was="street")'},
        {'street: str = field.public("")': f'road: str = field.public("", was="street"){VIEW}'},
        {"street: str": "road: str", '("")': '("", was="street")', "(Document)": "(Document, grpc_names={'road': 'street'})"},
    ],
)
def test_ordinary_changes_need_no_consent(edits):
    assert typed_changes(bank({}), bank(edits), "app").effects == []


@pytest.mark.parametrize(
    ("before", "after", "why"),
    [
        ("door: int", "door: int\n    loud: bool", "they lack loud"),
        ("door: int | None", "door: int", "their door may be None"),
    ],
)
def test_a_request_that_open_asks_would_not_fit_needs_consent(before, after, why):
    (effect,) = typed_changes(bank({"door: int": before}), bank({"door: int": after}), "app").effects
    assert f"OpenDoor would read as zero in the asks that earlier code has made, because {why}" in effect


def test_an_open_ask_gets_the_default_of_an_added_member():
    gateway = Translator(bank({"door: int": "door: int\n    loud: bool = True"}).schema(), "app")
    data = gateway.ask(LeasedAsk(handler="opened", request=b'{"door": 7}'))
    assert Translator(bank({}).schema(), "app").classes["AsksResponse"].FromString(data).opened.door == 7
    assert gateway.classes["AsksResponse"].FromString(data).opened.loud


def test_each_lost_method_of_either_service_has_a_warning():
    warnings = typed_client_warnings(bank({}), shop("street"), "app")
    lost = {each.split()[1] for each in warnings if " is removed from " in each}
    assert {"Open", "Asks", "Refuse", "AnswerOpened", "FeedBanks", "AggregateBanks", "WatchBanks"} <= lost
    assert not lost & {"Read", "List"}


def test_a_request_that_becomes_typed_has_a_warning():
    (warning,) = typed_client_warnings(bank(UNTYPED), bank({}), "app")
    assert "opened have a typed request instead of request_json" in warning


def test_a_live_query_whose_rows_would_always_be_empty_needs_consent():
    index = bank({"size = measure.count()": 'top = measure.index("used")'})
    measures = bank({"class Banks(": "class BanksTop("})
    effects = "\n".join(typed_changes(index, measures, "app").effects)
    assert "WatchBanksTopResponse.rows would read as zero" in effects
