"""Tests that operators are warned before a deployment that would leave messages between documents without a handler."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.checks.send_check import broken_messages, targets_of
from cluster.documents.runtime import Program
from tests.documents.conftest import loaded

SOURCE = """
from decimal import Decimal

from cluster import Command, Document, anyone, on

class Journal(Document, space="journals"):
    gate = anyone

    @on.message
    def note(self, ctx: Command, price: int, text: str = "") -> None:
        pass

    @on.message
    def copy(self, ctx: Command) -> None:
        ctx.send(Journal.note, "copy", 1, "again")

class Shop(Document):
    gate = anyone

    @on.message
    def sell(self, ctx: Command) -> None:
        tell(ctx, 1)

def tell(ctx: Command, price: int) -> None:
    ctx.send(Journal.note, "main", price)
"""


def program(entry: str, *changed: str) -> Program:
    """The code of a class, with a text replaced by another."""
    return loaded(SOURCE.replace(*changed) if changed else SOURCE, entry=f"document:{entry}")


@pytest.mark.parametrize(
    ("changed", "why"),
    [
        (("note", "write"), "journals has no message note"),
        (("price: int, text", "price: bool, text"), "price: it is int in shops and bool in journals"),
        (("price: int, text", "cents: int, text"), "journals has no parameter price"),
        (('text: str = ""', "text: str"), "journals requires text"),
        (("price: int, text", "price: Decimal, text"), ""),
        ((', text: str = ""', ""), ""),
    ],
)
def test_incompatible_messages_are_reported_from_either_side(changed: tuple[str, str], why: str) -> None:
    target = program("Journal", *changed)
    for deployed in ("shops", "journals"):
        found = broken_messages(deployed, {"shops": program("Shop"), "journals": target})
        assert [(each.space, each.message, each.why) for each in found] == ([("shops", "journals.note", why)] if why else [])


def test_a_message_to_a_space_that_is_not_deployed_is_reported() -> None:
    assert {each.why for each in broken_messages("shops", {"shops": program("Shop")})} == {"space journals is not deployed yet"}


def test_messages_from_other_classes_in_the_same_file_are_ignored() -> None:
    assert targets_of("shops", program("Shop", "tell(ctx, 1)", "pass")) == set()
    assert targets_of("notes", program("Journal")) == {"notes"}, "its own space, however that is called"


def test_a_message_that_sets_a_new_field_is_reported() -> None:
    source = """
from cluster import Command, Document, Record, anyone, on

class Letter(Record):
    text: str

class Box(Document, space="boxes"):
    gate = anyone

    @on.message
    def take(self, ctx: Command, letter: Letter) -> None:
        pass

class Sender(Document, space="senders"):
    gate = anyone

    @on.message
    def write(self, ctx: Command) -> None:
        ctx.send(Box.take, "ann", Letter("hello"))
"""
    newer = source.replace("text: str", "text: str\n    stamp: str | None = None")
    old, new = [{name: loaded(code, entry=f"document:{entry}") for name, entry in CLASSES.items()} for code in (source, newer)]
    (told,) = broken_messages("senders", {"senders": new["senders"], "boxes": old["boxes"]})
    assert told.why == "letter: Letter has stamp only in senders: messages that set it are rejected until boxes has it"
    assert broken_messages("boxes", {"senders": old["senders"], "boxes": new["boxes"]}) == []


CLASSES = {"boxes": "Box", "senders": "Sender"}
