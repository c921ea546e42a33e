"""Tests for what a space's .proto file tells its reader: the comments, and the members that it describes."""

import re
from functools import cache

import pytest

from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.files import proto_text
from tests.router.grpc.typed.random_classes import HEAD, load

LONGEST = "x" * 1022
"""With its quotes, this is the longest default that a comment shows."""
SOURCE = f"""{HEAD}
class Card(Record):
    label: str = field.public("none")
    pin: int = field.private(0)

class Wallet(Record):
    card: Card

class Audit(Record):
    by: str = field.public("")
    note: str = field.private("")

class Shop(Document):
    gate = anyone
    audits: list[Audit] = field.public()
    takings: int = field.visible(anyone, 0)

    @on.construct
    def open(self, ctx: Command, wallet: Wallet) -> None: ...

    @on.message
    def put(
        self, ctx: Command, suit: Suit, day: date, count: int = 3, short: str = "{LONGEST}", long: str = "{LONGEST}x"
    ) -> None: ...

    @on.message
    def a_b(self, ctx: Command) -> None: ...

    @on.message
    def aB(self, ctx: Command) -> None: ...
"""


@cache
def schema():
    return load(SOURCE).schema()


def comments_of(message):
    return {field.name: field.comment for field in Api(schema(), "shop").messages[message].fields}


def test_a_comment_says_what_the_type_of_a_parameter_cannot():
    assert comments_of("PutRequest") == {
        "key": "The document's key.",
        "idempotency_key": "A write without one is not retried.",
        "suit": 'Required. One of "hearts", "".',
        "day": "Required. Format: date.",
        "count": "Default: 3.",
        "short": f'Default: "{LONGEST}".',
        "long": "",
    }


def test_a_private_field_is_described_only_in_records_that_clients_send():
    assert comments_of("CreateRequest")["wallet"] == "Required."
    assert comments_of("Card") == {"label": 'Default: "none".', "pin": "Never in views."}
    assert list(comments_of("Audit")) == ["by"]


def test_a_field_with_a_policy_is_marked():
    assert comments_of("ShopView")["takings"] == "Unset if hidden."


def test_the_file_names_the_handlers_that_have_no_method():
    assert re.findall(r"// The handler (\w+) has no method", proto_text(Api(schema(), "shop"))) == ["aB", "a_b"]


@pytest.mark.parametrize(("space", "is_exempt"), [("my-shop", False), ("shop-2", True), ("shop--a", True)])
def test_only_a_package_with_odd_underscores_is_exempt_from_lint(space, is_exempt):
    assert ("// buf:lint:ignore PACKAGE_LOWER_SNAKE_CASE\npackage " in proto_text(Api(schema(), space))) == is_exempt


def test_a_comment_cannot_continue_on_the_next_line_of_generated_code():
    text = proto_text(Api(schema() | {"description": "Plain.\nC:\\\nWhat??/"}, "shop"))
    assert "\n// Plain.\n// C:\\\\ //\n// What??/ //\nservice ShopService {\n" in text


def test_a_well_known_type_is_absolute_only_in_a_package_that_hides_it():
    timed = load(f"{HEAD}class Clock(Document):\n    gate = anyone\n    at: datetime | None = field.public(None)").schema()
    absolute = {space: re.findall(r" (\.\S+) \w+ = ", proto_text(Api(timed, space))) for space in ("my-clock", "my-google")}
    assert absolute == {"my-clock": [], "my-google": [".google.protobuf.Timestamp"]}
