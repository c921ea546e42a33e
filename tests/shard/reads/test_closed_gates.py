"""Tests that a viewer never receives state or events from a period in which a gate or policy denied it access."""

from __future__ import annotations

import json
from typing import Any

import pytest

from cluster.errors import Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Reply
from cluster.ids import DocumentId, NodeId, Principal
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model import events
from cluster.shard.model.document import LiveDocument
from cluster.shard.reads.bodies import add_body
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.paused_reads import PausedReads, ReadPaused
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

    def __init__(self, rule: dict[str, str], grouped: bool = False) -> None:
        self.stage, self.live = Stage(SOURCE.format(**rule)), LiveDocument(DocumentId("stage", "one"))
        self.fanout = Fanout(watch_group_limits=WatchGroupLimits(viewers_min=2 if grouped else 1_000, joining_bytes=1))
        self.stage.create()
        self.live.program, self.live.instance, self.live.epoch, self.live.index = self.stage.program, self.stage.instance, 1, 1

    def open(self, number: int, name: str, seen: tuple[int, int] | None = None, credit: int = 0) -> Delta:
        turn = ReadyBuilder()
        self.fanout.open(self.live, (NODE, number), 1, Principal(name, "acme"), seen, credit, turn)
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
    room = Room(rule, grouped)
    assert [bool(room.open(number, "bob").crowd) for number in (1, 2, 3)] == [False, grouped, grouped]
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


def test_the_end_of_leadership_ends_every_watch_at_its_position() -> None:
    room = Room(GATE, grouped=True)
    for number in 1, 2, 3:
        room.open(number, "alice")
    error = Unavailable("the leader has changed")
    room.fanout.end_all(error, turn := ReadyBuilder())
    assert turn.deltas == {(NODE, number): [Delta(1, 1, 1, 1, 1, False, b"[]", failure_of(error))] for number in (1, 2, 3)}


def test_the_watches_of_a_principal_end_although_they_are_in_a_group() -> None:
    room = Room(GATE, grouped=True)
    for number, name in enumerate(("alice", "bob", "bob", "alice"), 1):
        room.open(number, name)
    room.fanout.end_watches_of(room.live.id, Principal("bob", "acme"), Unavailable("no verdict"), turn := ReadyBuilder())
    assert sorted(room.fanout.streams) == [(NODE, 1), (NODE, 4)]
    assert [deltas[-1].failure.reason for deltas in turn.deltas.values()] == ["UNAVAILABLE"] * 2


def test_a_grant_before_the_next_round_reveals_nothing_that_a_policy_has_just_hidden() -> None:
    room = Room(POLICIES)
    room.open(1, "bob", credit=1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Fanout, "flush", lambda *_: None)
        room.batch([*CLOSE, ("say", {"text": "secret"})])
    assert b"secret" not in room.grant(1).body


def test_a_viewer_who_was_behind_while_the_gate_was_closed_gets_a_whole_view_after_a_pause() -> None:
    def pause_bodies(reads: PausedReads, live: LiveDocument, who: Principal, function: Any, *arguments: Any) -> Any:
        if function is add_body:
            raise ReadPaused(live.id)
        return function(*arguments)

    room = Room(GATE)
    room.open(1, "bob", credit=1)
    room.batch(CONFER)
    turn = ReadyBuilder()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PausedReads, "run", pause_bodies)
        room.fanout.grant((NODE, 1), 1, 1 << 20, turn)
    assert not turn.deltas

    room.fanout.reads.run(turn, caught_up=True)
    assert [(delta.reset, b"secret" in delta.body) for delta in turn.deltas[NODE, 1]] == [(True, False)]


@pytest.mark.parametrize("credit_left", [0, 1])
def test_a_reply_waits_for_a_deferred_delta_only_if_its_viewer_has_credit(credit_left: int) -> None:
    room = Room(GATE)
    room.open(2, "alice", credit=room.open(1, "alice").credit_bytes + credit_left)
    room.fanout.reads.block(room.live.id)
    room.batch([("greet", {})])
    turn = ReadyBuilder()
    turn.reply((NODE, 2), Reply(7))
    room.fanout.withhold(room.live.id, (NODE, 2), {7}, turn)
    assert turn.replies == ({} if credit_left else {(NODE, 2): [Reply(7)]})
