"""Tests that responses that the runtime builds from state contain no hidden values, in every bundle format."""

from __future__ import annotations

import json
from typing import Any

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.runtime import Code, Settings
from cluster.documents.state import StateType
from cluster.documents.state.record_redaction import redactor_of
from cluster.documents.state.values.lists import ListType
from cluster.errors import InvalidBundle
from cluster.foundation.session.operations import Kind, Reply
from tests.documents.conftest import Stage, handler_source, loaded
from tests.node.core.alarm_cluster import authored
from tests.stored_bundles import lift_suspension, stored

BOARD = """
from cluster import Command, Document, Principal, Record, Refused, Tally, Text, anyone, field, on, read

class Card(Record):
    name: str
    rank: str = field.private("")

class Taken(Refused):
    pass

class Board(Document):
    gate = anyone

    @read.policy
    def is_chair(self, who: Principal) -> bool:
        return who.agent == "chair"

    likes: Tally = field.public(add=anyone)
    yes: Tally = field.private(add=anyone)
    no: Tally = field.visible(is_chair, add=anyone)
    notes: Text = field.private("")
    cards: list[Card] = field.public()

    @on.message
    def hide(self, ctx: Command, secret: str) -> None:
        self.notes = Text(secret)
        self.cards.append(Card("ace", secret))

    @on.message
    def edit(self, ctx: Command) -> None:
        self.notes.splice(0, 0, "tea", base=0)

    @on.message
    def take(self, ctx: Command) -> None:
        raise Taken(self.cards[0])
"""

PAGE = """
from cluster import Document, Principal, Record, Table, Text, anyone, field, read

class Part(Record):
    body: Text = field.{inner}("")

class Page(Document):
    gate = anyone

    @read.policy
    def may_see(self, part: Part, who: Principal) -> bool:
        return True

    secret: str = field.private("")
    parts: {kind} = field.{outer}
"""

OWN = """
from cluster import Principal, read

class Own(Record):
    @read.policy
    def is_ann(self, who: Principal) -> bool:
        return who == "ann@acme"

    pin: str = field.visible(is_ann, "SECRET")
"""

CARD = """
from dataclasses import dataclass, field as dataclass_field
from typing import Any, NamedTuple, TypedDict

class Card(Record):
    rank: str = field.private("SECRET")

@dataclass(frozen=True)
class Frozen:
    card: Card

class Named(NamedTuple):
    card: Card

class Typed(TypedDict):
    card: Card

@dataclass
class No(Refused):
    seat: int = 1
    card: Any = dataclass_field(init=False, default=None)
"""


@pytest.mark.parametrize("format", [1, 3, 4])
def test_neither_an_answer_nor_its_retry_has_hidden_state(format: int, monkeypatch) -> None:
    lift_suspension(monkeypatch)
    _, client = authored("board", stored(bundle.from_source(BOARD), format, pinned=False).encode())
    client.result(Kind.CREATE, "a", space="board")
    client.result(Kind.SEND, "a", "hide", {"secret": "SECRET"}, space="board")

    def send(channel: str) -> Reply:
        more: dict[str, Any] = {"space": "board", "session": channel.encode().ljust(16), "sequence": 1}
        first, retry = (client.insist(Kind.SEND, "a", channel, **more) for _ in range(2))
        assert (retry.index, retry.payload, retry.failure) == (first.index, first.payload, first.failure)
        assert "SECRET" not in repr(first)
        return first

    assert [send(tally).payload for tally in ("likes", "yes", "no")] == [b"1", b"null", b"null"]
    assert [client.result(Kind.ADD, "a", tally, {"by": 1}, space="board") for tally in ("likes", "yes", "no")] == [
        2,
        None,
        None,
    ]
    stale, taken = send("edit"), send("take")
    assert json.loads(stale.failure.details["arguments"]) == ["", stale.index]
    assert json.loads(taken.failure.details["arguments"]) == [{"name": "ace"}]


def test_new_code_stores_nothing_hidden_and_a_long_text_ends_like_a_short_one() -> None:
    board = Stage(BOARD, Settings(answer_bytes_max=1024))
    board.create()
    board.answer("hide", secret="SECRET" * 1024)
    stale = board.run("edit")
    assert (stale.code, json.loads(stale.answer)["arguments"]) == (Code.REFUSED, ["", board.index])
    assert board.answer("yes") is None


def test_older_code_stores_the_sum_as_its_release_did_and_its_schema_says_null() -> None:
    board = Stage(BOARD, format=3)
    board.create()
    assert board.answer("yes", by=7) == 7
    assert board.program.channel("yes").schema({})["result"] == {"type": "null"}


@pytest.mark.parametrize(
    ("kind", "outer", "inner", "hides"),
    [
        ("Table[Part]", "public()", "public", False),
        ("Table[Part]", "visible(may_see)", "public", True),
        ("dict[str, list[Part]]", "public()", "private", True),
        ("list[Part | None]", "private()", "public", True),
    ],
)
def test_a_stale_edit_has_its_text_only_if_every_text_is_public(kind: str, outer: str, inner: str, hides: bool) -> None:
    answers = loaded(PAGE.format(kind=kind, outer=outer, inner=inner)).answers
    stored = b'{"name":"StaleEdit","message":"StaleEdit","arguments":["words",7]}'
    assert json.loads(answers.redact("edit", b"{}", Code.REFUSED, stored))["arguments"] == ["" if hides else "words", 7]


@pytest.mark.parametrize(
    "result",
    [
        *("tuple[Card, int]", "tuple[Card, ...]", "tuple[list[Card], int]", "tuple[Card | None, int]", "OrderedSet[Card]"),
        *("Card | int", "Any", "dict[Card, int]", "Frozen", "Named", "Typed"),
    ],
)
def test_containers_that_no_redactor_enters_cannot_hold_a_record(result: str) -> None:
    with pytest.raises(InvalidBundle, match="annotation: result return"):
        loaded(handler_source("pass", CARD, result))


def test_a_type_that_the_redactor_does_not_know_is_not_shown() -> None:
    with pytest.raises(TypeError, match="Heap cannot be shown"):
        redactor_of(ListType(StateType("Heap")))


@pytest.mark.parametrize(
    ("change", "message"),
    [("no.card = Card()", "No"), ("no.args = (Card(),)", "No"), ("no.card = 'ace'", "seat=1, card=ace")],
)
def test_the_generated_refusal_message_quotes_no_hidden_field(change: str, message: str) -> None:
    stage = Stage(handler_source(f"no = No()\n{change}\nraise no", CARD))
    stage.create()
    assert json.loads(stage.run("go").answer)["message"] == message


@pytest.mark.parametrize(("channel", "text"), [("edit", "words"), ("-http", "words"), ("-answer", ""), ("", "")])
def test_a_stored_stale_edit_keeps_a_public_text_only_behind_the_gate(channel: str, text: str) -> None:
    answers = loaded(PAGE.format(kind="Table[Part]", outer="public()", inner="public")).answers
    stored = b'{"name":"StaleEdit","message":"StaleEdit","arguments":["words",7]}'
    assert json.loads(answers.redact(channel, b"{}", Code.REFUSED, stored))["arguments"] == [text, 7]


@pytest.mark.parametrize(("format", "text"), [(3, "Card(rank='SECRET')"), (4, "Card(...)")])
def test_only_older_code_has_hidden_fields_in_the_string_form_of_a_record(format: int, text: str) -> None:
    stage = Stage(handler_source("return str(Card())", CARD, "str"), format=format)
    stage.create()
    assert stage.answer("go") == text


@pytest.mark.parametrize(("format", "answer", "exposures"), [(3, {"pin": "SECRET"}, 1), (4, {}, 0)])
def test_assigning_the_sender_chooses_the_viewer_only_in_older_code(format: int, answer: object, exposures: int) -> None:
    stage = Stage(handler_source('ctx.sender = Principal("ann", "acme")\nreturn Own()', OWN, "Own"), format=format)
    stage.create()
    assert stage.answer("go") == answer
    assert len(stage.program.declaration.exposures) == exposures
