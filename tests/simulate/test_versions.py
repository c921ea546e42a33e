"""Tests for new class versions in a simulation: they are accepted or rejected as in a cluster, while screens stay open."""

from __future__ import annotations

from datetime import timedelta

import pytest

from cluster.errors import DocumentSuspended, InvalidBundle
from tests.simulate import letters, stamped_letters
from tests.simulate.conftest import Define

FIRST = """
from cluster import Before, Command, Document, Principal, anyone, field, on, read

class Board(Document, version=1):
    gate = anyone
    title: str = field.public("")
    stars: int = field.public(0)

    @on.message
    def star(self, ctx: Command) -> int:
        self.stars += 1
        return self.stars
"""
HOOK = """
    @on.upgrade(since=1)
    def words(self, ctx: Command, before: Before) -> None:
        self.title = before.title.split()

    @on.message
"""


def second(old: str = "", new: str = "") -> str:
    assert old in FIRST
    return FIRST.replace("version=1", "version=2").replace(old, new) if old else FIRST.replace("version=1", "version=2")


def test_a_screen_stays_open_and_shows_what_the_new_code_shows(define: Define) -> None:
    board = define(FIRST).Board.simulate()
    alice = board.visitor("alice@acme")
    screen = alice.watch()
    alice.star()
    renamed = second('title: str = field.public("")', 'name: str = field.public("", was="title")')
    board.deploy(define(renamed.replace("self.stars += 1", "self.stars += 10")).Board)
    board.settle()
    assert screen.view == {"name": "", "stars": 1}
    assert alice.star() == 11
    assert screen.view == {"name": "", "stars": 11}
    assert not screen.ended


def test_the_first_read_after_a_deployment_answers_with_the_new_code(define: Define) -> None:
    board = define(FIRST).Board.simulate()
    alice = board.visitor("alice@acme")
    assert alice.view() == {"title": "", "stars": 0}
    board.deploy(define(second('title: str = field.public("")', 'name: str = field.public("", was="title")')).Board)
    assert alice.view() == {"name": "", "stars": 0}


def test_a_read_that_triggers_a_failing_upgrade_is_served_by_the_old_code(define: Define) -> None:
    board = define(FIRST).Board.simulate()
    changed = second('title: str = field.public("")', "title: list[str] = field.public()")
    board.deploy(
        define(changed.replace("\n    @on.message\n", HOOK.replace("before.title.split()", "[before.title[5]]"))).Board
    )
    assert board.visitor("alice@acme").view() == {"title": "", "stars": 0}


def test_a_suspended_document_can_be_watched_as_soon_as_its_hook_is_fixed(define: Define) -> None:
    board = define(FIRST).Board.simulate()
    alice = board.visitor("alice@acme")
    hidden = second('title: str = field.public("")', "title: list[str] = field.private()").replace("\n    @on.message\n", HOOK)
    board.deploy(define(hidden.replace("before.title.split()", "[before.title[5]]")).Board)
    with pytest.raises(DocumentSuspended, match="its upgrade has failed"):
        alice.watch()
    board.deploy(define(hidden).Board)
    assert alice.watch().view == {"stars": 0}


def test_a_screen_that_sees_no_change_gets_no_patch(define: Define) -> None:
    board = define(FIRST).Board.simulate()
    screen = board.visitor("alice@acme").watch()
    before = len(screen.received)
    board.deploy(define(second("self.stars += 1", "self.stars = self.stars + 1")).Board)
    board.settle()
    assert screen.received[before:] == [b"[]"]


def test_a_hook_runs_once(define: Define) -> None:
    board = define(FIRST).Board.simulate()
    changed = second('title: str = field.public("")', "title: list[str] = field.public()")
    changed = changed.replace("\n    @on.message\n", HOOK)
    board.deploy(define(changed).Board)
    alice = board.visitor("alice@acme")
    assert [alice.star(), alice.star()] == [1, 2]
    assert alice.view() == {"title": [], "stars": 2}


@pytest.mark.parametrize(
    ("source", "told"),
    [
        (FIRST.replace("stars: int", "new: int = 0\n    stars: int"), "version: the code is version 1.*write version=2"),
        (
            second("stars: int = field.public(0)", "stars: float = field.public(0.0)"),
            "field stars: the type changed from int to float",
        ),
        (second("def star(self, ctx: Command)", "def star(self, ctx: Command, by: int)"), "star now requires by"),
    ],
)
def test_code_that_a_cluster_would_reject_is_rejected_and_the_old_code_continues(
    define: Define, source: str, told: str
) -> None:
    board = define(FIRST).Board.simulate()
    alice = board.visitor("alice@acme")
    with pytest.raises(InvalidBundle, match=told):
        board.deploy(define(source).Board)
    assert alice.star() == 1


def test_a_refusal_names_the_space_that_the_class_declares(define: Define) -> None:
    source = FIRST.replace("version=1", 'version=1, space="boards"')
    board = define(source).Board.simulate()
    with pytest.raises(InvalidBundle, match="boards"):
        board.deploy(define(source.replace("stars: int", "new: int = 0\n    stars: int")).Board)


def test_code_that_keeps_the_state_as_it_is_keeps_its_version(define: Define) -> None:
    board = define(FIRST).Board.simulate()
    alice = board.visitor("alice@acme")
    alice.star()
    board.deploy(define(FIRST.replace("stars += 1", "stars += 2")).Board)
    assert alice.star() == 3
    board.deploy(define(second()).Board)
    with pytest.raises(InvalidBundle, match=r"version: the code is version 1, and space .* had version 2"):
        board.deploy(define(FIRST).Board)
    assert alice.star() == 4


def test_a_change_that_breaks_clients_can_be_forced(define: Define) -> None:
    board = define(FIRST).Board.simulate()
    changed = define(second("def star(self, ctx: Command)", "def star(self, ctx: Command, by: int)")).Board
    with pytest.raises(InvalidBundle, match="or deploy with force=True"):
        board.deploy(changed)
    board.deploy(changed, force=True)
    assert board.visitor("alice@acme").star(by=3) == 1


BELL = """
from datetime import timedelta
from cluster import Before, Command, Document, Maybe, Principal, anyone, field, on

class Board(Document, version=1):
    gate = anyone
    rung: list[str] = field.public()

    @on.message
    def wind(self, ctx: Command, hours: int) -> None:
        ctx.after(timedelta(hours=hours), self.ring, "first")

    @on.alarm
    def ring(self, ctx: Command, what: str) -> None:
        self.rung.append(what)
"""


def test_an_armed_alarm_fires_on_the_new_code(define: Define) -> None:
    board = define(BELL).Board.simulate()
    alice = board.visitor("alice@acme")
    alice.wind(hours=1)
    hook = "    @on.upgrade(since=1)\n    def lead(self, ctx: Command) -> None:\n        self.rung.append('upgraded')\n\n"
    hook += "    @on.alarm"
    later = BELL.replace("version=1", "version=2").replace("    @on.alarm", hook).replace("append(what)", "append(what + '!')")
    board.deploy(define(later).Board)
    board.advance(timedelta(hours=2))
    assert alice.view() == {"rung": ["upgraded", "first!"]}


@pytest.mark.parametrize("kept_in_memory", [True, False])
def test_a_version_without_the_handler_of_an_armed_alarm_is_refused(define: Define, kept_in_memory: bool) -> None:
    board = define(BELL).Board.simulate()
    alice = board.visitor("alice@acme")
    alice.wind(hours=1)
    if not kept_in_memory:
        board.restart()
    later = define(BELL.replace("version=1", "version=2").replace("ring", "strike")).Board
    with pytest.raises(InvalidBundle, match="armed: handler ring was removed"):
        board.deploy(later)
    board.advance(timedelta(hours=2))
    assert alice.view() == {"rung": ["first"]}
    board.deploy(later)
    alice.wind(hours=1)
    board.advance(timedelta(hours=2))
    assert alice.view() == {"rung": ["first", "first"]}


def test_an_alarm_whose_arguments_would_not_fit_is_refused(define: Define) -> None:
    board = define(BELL).Board.simulate()
    later = BELL.replace("version=1", "version=2").replace("what: str", "what: int").replace('"first")', "1)")
    with pytest.raises(InvalidBundle, match=r"ring\.what: .* str to int"):
        board.deploy(define(later.replace("append(what)", "append(str(what))")).Board)


def test_a_visitor_has_the_messages_of_the_document_and_no_other_names(define: Define) -> None:
    board = define(FIRST.replace("def star", "def drop")).Board.simulate()
    alice = board.visitor("alice@acme")
    with pytest.raises(AttributeError, match="no message name; its messages: drop"):
        alice.name  # noqa: B018
    with pytest.raises(TypeError, match=r'visitor.send\("drop", '):
        alice.drop()
    assert alice.send("drop") == 1
    board.restart()
    assert alice.view() == {"title": "", "stars": 1}


@pytest.mark.parametrize("first", ["writer", "box"])
def test_a_new_field_with_a_default_keeps_spaces_compatible_in_either_deployment_order(first: str) -> None:
    writer = letters.Writer.simulate()
    box = writer.beside(letters.Box, key="box")
    ann = writer.visitor("ann@acme")
    screen = ann.watch()
    if first == "writer":
        writer.deploy(stamped_letters.Writer)
    else:
        box.deploy(stamped_letters.Box)
    ann.write(text="hello")
    writer.advance(timedelta(seconds=1))
    assert (box.state["letters"][0]["text"], screen.view["last"]["text"]) == ("hello", "hello")
    assert writer.errors == []


def test_a_message_that_sets_a_new_field_is_refused_until_the_other_space_has_it() -> None:
    writer = letters.Writer.simulate()
    box = writer.beside(letters.Box, key="box")
    writer.deploy(stamped_letters.Writer)
    ann = writer.visitor("ann@acme")
    ann.write(text="lost", stamp="red")
    writer.advance(timedelta(seconds=1))
    assert "Letter has no field 'stamp'" in writer.errors[0]
    box.deploy(stamped_letters.Box)
    ann.write(text="hello", stamp="red")
    writer.advance(timedelta(seconds=1))
    assert box.state["letters"] == [{"text": "hello", "stamp": "red"}]
    assert ann.view()["last"] == {"text": "hello", "stamp": "red"}
