"""Regression tests for leaks of hidden values. Each uses a class that has no other way to expose the value."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cluster.documents.state import Refused, StaleEdit
from cluster.errors import PermissionDenied
from cluster.foundation.session.operations import Kind
from cluster.simulate import Simulation, assert_hidden, load

HEAD = """
from dataclasses import dataclass, field as dataclass_field
from datetime import timedelta
from moot import Command, Document, OrderedSet, Presence, Principal, Record, Refused, Text, anyone, field, on, read
"""

REPORT = """
class Report(Document):
    gate = anyone
    readers: OrderedSet[Principal] = field.private()

    @read.policy
    def is_reader(self, who: Principal) -> bool:
        return who in self.readers

    @on.message
    def let(self, ctx: Command, inside: bool) -> None:
        if inside:
            self.readers.add(ctx.sender)
        else:
            self.readers.discard(ctx.sender)

    {exit}
        return "report"
"""

DRAFT = """
class Draft(Document):
    body: Text = field.public("Dear X")

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who == "ann@acme"

    @on.message
    def rewrite(self, ctx: Command) -> None:
        ctx.start(self.translate)
        self.body = Text("SECRET")

    async def translate(self, ctx: Command) -> None:
        word = await ctx.ask(Principal("bob", "acme"), "Dear", str, within=timedelta(days=1))
        self.body.splice(0, 4, word.get("Dear"), base=0)

    @on.message
    def edit(self, ctx: Command) -> None:
        self.body.splice(0, 4, "Hello", base=0)
"""

BANK = """
class Card(Record):
    name: str = "visa"
    pin: str = field.private("SECRET")

@dataclass
class Blocked(Refused):
    card: Card

class Prefixed(Blocked):
    def __str__(self) -> str:
        return "Bank: " + super().__str__()

@dataclass
class Explained(Refused):
    why: str
    card: Card = dataclass_field(init=False, default_factory=Card)

class No(Refused):
    pass

class Bank(Document):
    gate = anyone

    @on.message
    def pay(self, ctx: Command) -> None:
        raise {refusal}
"""

MATCH = """
class Match(Document):
    gate = anyone
    likes: OrderedSet[Principal] = field.private()

    @read.view
    def greeting(self) -> str:
        return "hello"

    @on.message
    def swipe(self, ctx: Command, yes: bool) -> None:
        if yes:
            self.likes.add(ctx.sender)
"""

DESK = """
class Cursor(Record):
    text: str

class Desk(Document):
    gate = anyone
    cursors: Presence[Cursor] = field.public()

    @on.delete
    def remove(self, ctx: Command) -> bool:
        return True
"""

Simulate = Callable[[str], Simulation]


@pytest.fixture
def simulated(tmp_path: Path) -> Simulate:
    def simulated(source: str) -> Simulation:
        file = tmp_path / "subject.py"
        file.write_text(f"{HEAD}{source}# {tmp_path.name}\n")
        return load(str(file)).simulate(by="ann@acme")

    return simulated


@pytest.mark.parametrize(
    ("exit", "use"),
    [
        ('@read.http("/", allow=is_reader)\n    def page(self) -> str:', lambda bob: bob.http.get("/").text),
        (
            "@on.message(allow=is_reader)\n    def post(self, ctx: Command, text: str) -> str:",
            lambda bob: bob.post(text="x" * 4096),
        ),
    ],
    ids=["page", "large message"],
)
def test_an_allow_policy_follows_the_state(simulated: Simulate, exit: str, use: Callable[[Any], str]) -> None:
    bob = simulated(REPORT.format(exit=exit)).visitor("bob@acme")
    for _ in range(2):
        with pytest.raises(PermissionDenied):
            use(bob)
        bob.let(inside=True)
        assert use(bob) == "report"
        bob.let(inside=False)


def test_a_stale_edit_has_no_text_for_an_outsider_who_answers_an_ask(simulated: Simulate) -> None:
    draft = simulated(DRAFT)
    ann = draft.visitor("ann@acme")
    ann.rewrite()
    with pytest.raises(StaleEdit) as outside:
        draft.visitor("bob@acme").asks()[0].answer("Liebe")
    with pytest.raises(StaleEdit) as inside:
        ann.edit()
    assert (outside.value.text, inside.value.text) == ("", "SECRET")


@pytest.mark.parametrize(
    ("refusal", "text"),
    [
        ("Explained('why')", "Explained"),
        ("Prefixed(Card())", "Bank: card=Card(name='visa', ...)"),
        ("No(str(Blocked(Card())))", "card=Card(name='visa', ...)"),
        ("No(repr(Blocked(Card())))", "Blocked(Card(name='visa', ...))"),
        ("No(f'{[Card()]} is blocked')", "[Card(name='visa', ...)] is blocked"),
    ],
)
def test_the_text_of_a_record_has_only_its_public_fields(simulated: Simulate, refusal: str, text: str) -> None:
    with pytest.raises(Refused) as raised:
        simulated(BANK.format(refusal=refusal)).visitor("bob@acme").pay()
    assert raised.value.__cause__.message == text


def test_a_rebuilt_refusal_has_the_text_that_was_sent(simulated: Simulate) -> None:
    with pytest.raises(Refused, match=r"^Blocked$"):
        simulated(BANK.format(refusal="Blocked(Card())")).visitor("bob@acme").pay()


def test_a_resume_does_not_tell_whether_a_missed_command_wrote(simulated: Simulate) -> None:
    def swipe(yes: bool) -> None:
        match = simulated(MATCH)
        bob = match.visitor("bob@acme")
        bob.watch()
        bob.drop()
        match.visitor("ann@acme").swipe(yes=yes)
        bob.connect()

    assert_hidden(swipe, secrets=[True, False], viewer="bob@acme")


def test_presence_ends_with_a_document_that_is_replaced_in_one_batch(simulated: Simulate) -> None:
    desk = simulated(DESK)
    ann = desk.visitor("ann@acme")
    ann.watch().present({"text": "old"})
    screen = desk.visitor("bob@acme").watch()
    assert "old" in json.dumps(screen.view)
    for kind in (Kind.DELETE, Kind.CREATE):
        ann._connection.submit(kind, "", b"{}")
    desk.settle()
    assert screen.view == {"cursors": {}}
