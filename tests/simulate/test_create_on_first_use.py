"""Tests that a document is created on first use exactly once, by the first visitor, if its constructor and gate allow it."""

from __future__ import annotations

from types import ModuleType

import pytest

from cluster.errors import DocumentDeleted, InvalidPayload, PermissionDenied, UnknownDocument
from cluster.examples.dice import Dice
from cluster.simulate import Simulation
from tests.simulate.conftest import Define

NOTEBOOK = '''
"""A notebook of whoever opens it first."""
from cluster import Command, Document, Principal, Refused, field, on, read


class NotForRobots(Refused):
    """People write here."""


class Notebook(Document, on_missing="create"):
    owner: Principal = field.public()
    pages: int = field.public(0)

    @on.construct
    def open(self, ctx: Command, pages: int = 1) -> None:
        if ctx.sender.agent == "robot":
            raise NotForRobots()
        self.owner, self.pages = ctx.sender, pages

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.authority == "acme"

    @on.delete
    def may_delete(self, ctx: Command) -> bool:
        return True

    @on.message
    def write(self, ctx: Command, pages: int = 1) -> int:
        self.pages += pages
        return self.pages
'''


@pytest.fixture
def notebook(define: Define) -> ModuleType:
    return define(NOTEBOOK)


@pytest.fixture
def book(notebook: ModuleType) -> Simulation:
    """A notebook that nobody has created."""
    return notebook.Notebook.simulate(by=None)


def kinds(book: Simulation) -> list[tuple[str, str, str]]:
    return [(row["kind"], row["sender"], row["code"]) for row in book.history()["commands"]]


def test_a_read_creates_the_document_as_the_reader(book: Simulation) -> None:
    assert book.visitor("alice@acme").view() == {"owner": "alice@acme", "pages": 1}
    assert book.visitor("bob@acme").view()["owner"] == "alice@acme"
    assert kinds(book) == [("create", "alice@acme", "OK")]
    assert book.replay().equal


def test_a_watch_creates_the_document_and_continues(book: Simulation) -> None:
    alice, bob = book.visitor("alice@acme"), book.visitor("bob@acme")
    screens = [alice.watch(), bob.watch()]
    bob.write()
    assert [screen.view for screen in screens] == [{"owner": "alice@acme", "pages": 2}] * 2
    assert [kind for kind, _, _ in kinds(book)] == ["create", "send"]


def test_a_message_creates_the_document_and_runs_in_one_step(book: Simulation) -> None:
    assert book.visitor("bob@acme").write(pages=3) == 4
    assert kinds(book) == [("create", "bob@acme", "OK"), ("send", "bob@acme", "OK")]
    book.restart()
    assert book.visitor("bob@acme").view() == {"owner": "bob@acme", "pages": 4}
    assert book.replay().equal


def test_a_visitor_whom_the_gate_refuses_creates_nothing(book: Simulation) -> None:
    """The constructor does not check visitors. Without the gate anybody could fill a space with documents."""
    stranger = book.visitor("eve@outside")
    for come in (stranger.view, stranger.watch):
        with pytest.raises(PermissionDenied):
            come()
    with pytest.raises(UnknownDocument):
        stranger.write()
    assert book.visitor("alice@acme").view()["owner"] == "alice@acme", "the key is free"
    assert book.replay().equal


def test_a_refusal_of_the_constructor_is_raised_to_the_visitor(notebook: ModuleType, book: Simulation) -> None:
    robot = book.visitor("robot@acme")
    for come in (robot.view, robot.watch):
        with pytest.raises(notebook.NotForRobots):
            come()
    assert book.visitor("alice@acme").view()["pages"] == 1


def test_an_invalid_message_creates_nothing(book: Simulation) -> None:
    with pytest.raises(InvalidPayload):
        book.visitor("alice@acme").write(pages="many")
    assert book.visitor("bob@acme").view()["owner"] == "bob@acme"


def test_a_deleted_document_stays_deleted_until_explicitly_created(book: Simulation) -> None:
    alice = book.visitor("alice@acme")
    alice.write()
    alice.delete()
    for come in (alice.view, alice.write):
        with pytest.raises(DocumentDeleted):
            come()
    book.visitor("bob@acme").create(pages=7)
    assert alice.view() == {"owner": "bob@acme", "pages": 7}


def test_an_ordinary_class_creates_nothing() -> None:
    table = Dice.simulate(by=None)
    with pytest.raises(UnknownDocument):
        table.visitor("alice@acme").view()
    with pytest.raises(UnknownDocument):
        table.visitor("alice@acme").roll()
