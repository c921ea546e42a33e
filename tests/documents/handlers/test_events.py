"""Tests that emitted events are atomic with their command, are bounded, and are not part of the state."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.handlers.events import EVENTS_BYTES_MAX, EVENTS_MAX
from cluster.documents.meter import METER
from cluster.documents.runtime import Code
from cluster.errors import InvalidBundle
from cluster.ids import Principal
from tests.documents.conftest import loaded

SOURCE = """
from cluster import Command, Document, Event, OrderedSet, Principal, Record, Refused, anyone, field, on, read

class Note(Record):
    text: str

class Rolled(Event):
    face: int
    note: Note

class No(Refused):
    pass

class Stage(Document):
    gate = anyone
    members: OrderedSet[Principal] = field.private()
    count: int = field.public(0)

    @read.policy
    def is_member(self, who: Principal) -> bool:
        return who in self.members

    @read.policy
    def is_high(self, rolled: Rolled, who: Principal) -> bool:
        return rolled.face > 3 and who in self.members

    @read.policy
    def fails(self, who: Principal) -> bool:
        return 1 // 0 == 0

    @on.message
    def join(self, ctx: Command) -> None:
        self.members.add(ctx.sender)

    @on.message
    def roll(self, ctx: Command, face: int, how: str = "all") -> None:
        rolled = Rolled(face, Note("one"))
        if how == "members":
            ctx.emit(rolled, to=self.is_member)
        elif how == "high":
            ctx.emit(rolled, to=self.is_high)
        elif how == "failing":
            ctx.emit(rolled, to=self.fails)
        else:
            ctx.emit(rolled)
        rolled.note.text = "another"
        if how == "refused":
            raise No()
        if how == "bug":
            raise ValueError(face)
        if how == "counted":
            self.count += 1

    @on.message
    def many(self, ctx: Command, count: int, text: str) -> None:
        for face in range(count):
            ctx.emit(Rolled(face, Note(text)))

    @on.message
    def swallow(self, ctx: Command) -> None:
        for face in range(100):
            try:
                ctx.emit(Rolled(face, Note("")))
            except Exception:
                pass

    @on.message
    def wrong(self, ctx: Command, what: int) -> None:
        if what == 0:
            ctx.emit(Note("no event"))
        elif what == 1:
            ctx.emit(Rolled(1, Note("")), to=self.join)
        else:
            ctx.emit(Event())
"""
ALICE, BOB = Principal("alice", "acme"), Principal("bob", "acme")


def test_an_event_is_a_snapshot_taken_when_it_is_emitted(stage: Callable[..., Any]) -> None:
    made = stage(SOURCE)
    (emitted,) = made.run("roll", face=4).emitted
    assert (emitted.name, json.loads(emitted.body)) == ("Rolled", {"face": 4, "note": {"text": "one"}})
    assert emitted.admits is None
    assert len(made.run("roll", face=4, how="counted").emitted) == 1, "also when something was written"


def test_arguments_of_a_failed_event_construction_stay_mutable(stage: Callable[..., Any]) -> None:
    made = stage("""
from cluster import Command, Document, Event, anyone, on

class Dealt(Event):
    cards: list[int]
    to: str

class Stage(Document):
    gate = anyone

    @on.message
    def deal(self, ctx: Command) -> int:
        cards = [1]
        try:
            Dealt(cards, 2)
        except TypeError:
            cards.append(2)
        return len(cards)
""")
    assert made.answer("deal") == 2


@pytest.mark.parametrize(("how", "code"), [("refused", Code.REFUSED), ("bug", Code.FAILED)])
def test_a_command_that_is_rolled_back_has_emitted_nothing(stage: Callable[..., Any], how: str, code: Code) -> None:
    made = stage(SOURCE)
    outcome = made.run("roll", face=4, how=how)
    assert (outcome.code, outcome.emitted) == (code, None)
    assert METER.emitted == []
    assert made.run("join").emitted is None, "nor does the next command emit it"


def test_event_recipients_are_evaluated_against_the_state_at_delivery(stage: Callable[..., Any]) -> None:
    made = stage(SOURCE)
    (low,) = made.run("roll", face=2, how="high").emitted
    (high,) = made.run("roll", face=5, how="high").emitted
    (any_face,) = made.run("roll", face=2, how="members").emitted
    asked = [one.admits for one in (low, high, any_face)]
    assert [admits(ALICE) for admits in asked] == [False, False, False]
    made.run("join", sender="alice")
    assert [admits(ALICE) for admits in asked] == [False, True, True]
    assert [admits(BOB) for admits in asked] == [False, False, False]


def test_a_policy_sees_the_event_as_it_was_emitted(stage: Callable[..., Any]) -> None:
    """JSON that viewers get cannot be read back for every type: of a blob it has no bytes."""
    made = stage("""
        from decimal import Decimal
        from cluster import Blob, Command, Document, Event, Principal, anyone, field, on, read

        class Hung(Event):
            by: Principal
            picture: Blob
            bids: dict[Decimal, int]

        class Wall(Document):
            gate = anyone
            count: int = field.public(0)

            @read.policy
            def is_theirs(self, hung: Hung, who: Principal) -> bool:
                return hung.by == who and hung.picture.data == b"x" and hung.bids == {Decimal("1E+34"): 1}

            @on.message
            def hang(self, ctx: Command, picture: Blob) -> None:
                self.count += 1
                hung = Hung(ctx.sender, picture, {Decimal("1E+34"): 1})
                ctx.emit(hung, to=self.is_theirs)
                hung.bids.clear()
    """)
    (emitted,) = made.run("hang", picture={"data": "eA==", "media_type": "image/png"}).emitted
    assert [emitted.admits(who) for who in (ALICE, BOB)] == [True, False]


def test_a_failing_policy_denies(stage: Callable[..., Any]) -> None:
    (emitted,) = stage(SOURCE).run("roll", face=2, how="failing").emitted
    assert emitted.admits(ALICE) is False


@pytest.mark.parametrize(
    ("count", "text"), [(EVENTS_MAX + 1, ""), (2, "x" * (EVENTS_BYTES_MAX // 2)), (1, "x" * EVENTS_BYTES_MAX)]
)
def test_too_many_or_too_large_events_are_a_budget_refusal(stage: Callable[..., Any], count: int, text: str) -> None:
    made = stage(SOURCE)
    before = made.instance.dump()
    outcome = made.run("many", count=count, text=text)
    assert (outcome.code, json.loads(outcome.answer), outcome.emitted) == (Code.BUDGET, {"limit": "events"}, None)
    assert made.instance.dump() == before
    assert len(made.run("many", count=EVENTS_MAX, text="").emitted) == EVENTS_MAX


def test_a_handler_that_catches_the_limit_error_is_still_rolled_back(stage: Callable[..., Any]) -> None:
    outcome = stage(SOURCE).run("swallow")
    assert (outcome.code, json.loads(outcome.answer)) == (Code.BUDGET, {"limit": "events"})


@pytest.mark.parametrize("what", [0, 1, 2])
def test_an_invalid_event_or_policy_is_a_handler_bug(stage: Callable[..., Any], what: int) -> None:
    outcome = stage(SOURCE).run("wrong", what=what)
    assert (outcome.code, outcome.emitted) == (Code.FAILED, None)
    assert "TypeError" in outcome.error


def test_events_are_not_part_of_state_or_chain(stage: Callable[..., Any]) -> None:
    made = stage(SOURCE)
    before = made.instance.dump()
    outcome = made.run("roll", face=4)
    assert (outcome.writes, outcome.changes, made.instance.dump()) == (b"", None, before)


def test_the_schema_lists_the_events_with_their_fields(stage: Callable[..., Any]) -> None:
    schema = stage(SOURCE).program.schema()
    assert list(schema["events"]) == ["Rolled"]
    name = schema["events"]["Rolled"]["$ref"].rpartition("/")[2]
    assert set(schema["$defs"][name]["properties"]) == {"face", "note"}


def test_an_event_with_hidden_fields_is_rejected_at_deployment() -> None:
    """Everybody who is told of an event is told all of it; a field that says otherwise would be a promise that is not kept."""
    hiding = SOURCE.replace("    face: int\n", "    face: int\n    seed: int = field.private(0)\n", 1)
    with pytest.raises(InvalidBundle, match=r"event: Rolled has non-public fields"):
        loaded(hiding)
