"""Tests that a viewer never receives state or events from a period in which a gate or policy denied it access."""

from __future__ import annotations

import json
from typing import Any

import pytest

from cluster.foundation.session.operations import Delta
from cluster.ids import DocumentId, NodeId, Principal
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model import events
from cluster.shard.model.document import LiveDocument
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.viewers import WatchGroupLimits
from tests.documents.conftest import Stage

SOURCE = """
from moot import Command, Document, Event, Presence, Principal, Record, Table, Text, anyone, field, on, read

class Said(Event):
    text: str

class Cursor(Record):
    at: int

class Page(Record):
    name: str
    body: Text
    open: bool = True

class Stage(Document):
    open: bool = field.private(True)
    guests: int = field.private(0)

    @read.policy
    def is_open(self, who: Principal) -> bool:
        return who.agent == "alice" or (self.open and self.guests >= 0)

    @read.policy
    def may_hear(self, said: Said, who: Principal) -> bool:
        return self.open

    @read.policy
    def may_read(self, page: Page, who: Principal) -> bool:
        return page.open

    gate = {gate}
    lines: list[str] = field.{field}
    pages: Table[Page] = field.{rows}key="name")
    {presence}

    @on.construct
    def begin(self, ctx: Command) -> None:
        self.pages.put(Page("one", Text("")))

    @on.message
    def let(self, ctx: Command, open: bool) -> None:
        self.open = self.pages["one"].open = open

    @on.message
    def greet(self, ctx: Command) -> None:
        self.guests += 1
        ctx.emit(Said(f"guest {{self.guests}}"), to={to})

    @on.message
    def say(self, ctx: Command, text: str) -> None:
        self.lines.append(text)
        self.pages["one"].body.splice(0, 0, text, base=ctx.index)
        ctx.emit(Said(text), to={to})

    @on.message
    def take_back(self, ctx: Command) -> None:
        self.pages["one"].body.splice(0, len(self.lines.pop()), base=ctx.index)
"""
GATE = {"gate": "read.gate(is_open)", "field": "public()", "rows": "public(", "to": "None", "presence": ""}
POLICIES = {**GATE, "gate": "anyone", "field": "visible(is_open)", "rows": "visible(is_open, ", "to": "self.is_open"}
ROWS = {**POLICIES, "rows": "visible(may_read, ", "to": "self.may_hear"}
EACH_RULE = pytest.mark.parametrize("rule", [GATE, POLICIES, ROWS], ids=["gate", "field policy", "row policy"])
Commands = list[tuple[str, dict[str, Any]]]
CLOSE: Commands = [("let", {"open": False})]
REOPEN: Commands = [("let", {"open": True})]
CONFER: Commands = [*CLOSE, ("say", {"text": "secret"}), ("take_back", {}), *REOPEN]
NODE = NodeId("n1")


class Room:
    """A document and its fanout. Each viewer has a stream of its own."""

    def __init__(self, rule: dict[str, str]) -> None:
        self.stage, self.live = Stage(SOURCE.format(**rule)), LiveDocument(DocumentId("stage", "one"))
        self.fanout = Fanout(watch_group_limits=WatchGroupLimits(viewers_min=2, joining_bytes=1))
        self.stage.create()
        self.live.program, self.live.instance, self.live.epoch, self.live.index = self.stage.program, self.stage.instance, 1, 1

    def open(
        self, number: int, name: str, seen: tuple[int, int] | None = None, credit: int = 0, grouped: bool = False
    ) -> Delta:
        turn = ReadyBuilder()
        self.fanout.open(self.live, (NODE, number), 1, Principal(name, "acme"), seen, credit, turn, supports_groups=grouped)
        return turn.deltas[NODE, number][0]

    def batch(self, commands: Commands) -> list[Delta]:
        """Apply commands, and then serve the viewers."""
        for channel, arguments in commands:
            outcome = self.stage.run(channel, **arguments)
            assert outcome.changes is not None, outcome.error
            self.live.index += 1
            self.live.push_change(outcome, 1 << 20)
            events.note_events(self.live, outcome.emitted or [])
        turn = ReadyBuilder()
        self.fanout.note_change(self.live)
        self.fanout.flush(turn)
        return [delta for part in (*turn.earlier, turn.deltas) for deltas in part.values() for delta in deltas]

    def grant(self, number: int) -> Delta:
        turn = ReadyBuilder()
        self.fanout.grant((NODE, number), 1, 1 << 20, turn)
        return turn.deltas[NODE, number][0]


def heard(delta: Delta) -> list[str]:
    return [json.loads(event.payload)["text"] for event in delta.emitted or ()]


@pytest.mark.parametrize("resumes", [True, False], ids=["it resumes", "it had no credit"])
def test_a_viewer_who_was_behind_while_the_gate_was_closed_gets_a_whole_view(resumes: bool) -> None:
    room = Room(GATE)
    if not resumes:
        room.open(1, "bob", credit=1)
    for command in CONFER:
        room.batch([command])
    delta = room.open(1, "bob", (1, 1)) if resumes else room.grant(1)
    assert delta.reset
    assert b"secret" not in delta.body


def test_viewers_that_resume_together_share_no_patch_that_one_of_them_may_not_see() -> None:
    """The gate reads nothing for Alice. Bob names a position at which he could not see the document."""
    room = Room(GATE)
    room.batch(CONFER)
    assert not room.open(1, "alice", (1, 3)).reset
    assert room.open(2, "bob", (1, 3)).reset


@EACH_RULE
@pytest.mark.parametrize("grouped", [False, True], ids=["alone", "in a watch group"])
def test_a_rule_that_closes_and_reopens_within_a_batch_is_honoured(rule: dict[str, str], grouped: bool) -> None:
    room = Room(rule)
    assert [bool(room.open(number, "bob", grouped=grouped).crowd) for number in (1, 2, 3)] == [False, grouped, grouped]
    deltas = room.batch([("say", {"text": "before"}), *CONFER, ("say", {"text": "after"})])
    assert len(deltas) == 3
    for delta in deltas:
        assert not delta.reset
        assert heard(delta) == ["before", "after"]
        assert json.loads(delta.body) == [
            {"op": "add", "path": "/lines/0", "value": "before"},
            {"op": "add", "path": "/lines/1", "value": "after"},
            {"op": "splice", "path": "/pages/one/body", "at": 0, "delete": 0, "insert": "afterbefore"},
        ]


@EACH_RULE
def test_events_arrive_although_their_batch_writes_what_the_rule_reads(rule: dict[str, str]) -> None:
    room = Room(rule)
    room.open(1, "bob")
    (delta,) = room.batch([("greet", {})] * 3)
    assert heard(delta) == ["guest 1", "guest 2", "guest 3"]


@pytest.mark.parametrize(("rule", "wanted"), [(GATE, ["before", "after"]), (POLICIES, ["after"]), (ROWS, ["after"])])
def test_a_viewer_whose_access_could_not_be_checked_in_time_misses_the_affected_events(
    monkeypatch: pytest.MonkeyPatch, rule: dict[str, str], wanted: list[str]
) -> None:
    monkeypatch.setattr(events, "ASKING_STEPS_MAX", 0)
    room = Room(rule)
    room.open(1, "bob")
    (delta,) = room.batch([("say", {"text": "before"}), *CONFER, ("say", {"text": "after"})])
    assert heard(delta) == wanted


def test_a_viewer_does_not_learn_of_joins_and_leaves_while_presence_was_hidden_from_it() -> None:
    room = Room({**POLICIES, "presence": "cursors: Presence[Cursor] = field.visible(is_open)"})
    room.open(1, "bob", credit=1)
    room.batch(CLOSE)
    room.open(2, "alice")
    room.fanout.present((NODE, 2), 1, b'{"at":1}')
    room.fanout.close((NODE, 2), 1)
    room.batch(REOPEN)
    assert b"alice" not in room.grant(1).body


def test_a_viewer_who_loses_the_right_to_see_presence_gets_no_further_values() -> None:
    room = Room({**POLICIES, "presence": "cursors: Presence[Cursor] = field.visible(is_open)"})
    room.open(1, "bob")
    room.open(2, "alice")
    room.fanout.present((NODE, 2), 1, b'{"at":1}')
    sent = {b"alice" in delta.body for delta in room.batch(CLOSE)}
    assert sent == {False, True}, "only Alice sees her cursor"
