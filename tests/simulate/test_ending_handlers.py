"""Tests of endings together with the features through which documents are used indirectly."""

from __future__ import annotations

from datetime import timedelta

import pytest

from cluster.foundation.session.operations import Kind, Operation
from cluster.simulate import Simulation
from tests.simulate.conftest import Define
from tests.simulate.lifetimes import HOUR, assert_ends_after, exists

ROOM = """
from datetime import timedelta
from moot import Command, Document, Maybe, Principal, Tally, anyone, field, link, on, read


class Room(Document, delete_after=timedelta(hours=1)):
    likes: Tally = field.public(add=anyone)
    cheers: int = field.public(0)
    followed: str = field.public("")

    @read.gate
    def enter(self, who: Principal) -> bool:
        return "stranger" not in str(who)

    @read.export
    def cheered(self) -> int:
        return self.cheers

    other = link(cheered, key=lambda self: self.followed)

    @on.link(other)
    def changed(self, ctx: Command) -> None:
        if self.other.get(0):
            ctx.delete()

    @on.message
    def cheer(self, ctx: Command) -> int:
        self.cheers += 1
        return self.cheers

    @on.message
    def close(self, ctx: Command) -> None:
        ctx.send(Room.cheer, ctx.key, on_missing="create")
        ctx.delete()

    @on.alarm
    def ring(self, ctx: Command) -> None:
        ctx.delete()

    @on.answer
    def answered(self, ctx: Command, answer: Maybe[int]) -> None:
        ctx.delete()

    @on.message
    def prepare(self, ctx: Command) -> None:
        STATEMENT
"""
STRANGER = """
from moot import Command, Document, anyone, on


class Room(Document):
    gate = anyone

    @on.message
    def boo(self, ctx: Command) -> None:
        pass


class Stranger(Document):
    gate = anyone

    @on.message
    def prepare(self, ctx: Command) -> None:
        ctx.send(Room.boo, "room")
"""


def room_that(define: Define, statement: str) -> tuple[Simulation, Simulation]:
    cls = define(ROOM.replace("STATEMENT", statement)).Room
    room = cls.simulate(key="room")
    return room, room.beside(cls, key="lobby")


@pytest.mark.parametrize(
    "statement",
    [
        "self.followed = 'lobby'",
        "ctx.send(Room.close, ctx.key); ctx.send(Room.close, ctx.key)",
        "ctx.send(Room.cheer, 'lobby', then=self.answered)",
        "ctx.send(Room.cheer, 'lobby', then=self.answered); ctx.delete()",
        "ctx.ask(ctx.sender, 1, then=self.answered, within=timedelta(seconds=1))",
        "ctx.cron('* * * * *', self.ring); ctx.cron('* * * * *', self.ring)",
    ],
)
def test_any_handler_can_delete_its_document(define: Define, statement: str) -> None:
    room, lobby = room_that(define, statement)
    room.visitor("ann@acme").prepare()
    lobby.visitor("ann@acme").cheer()
    room.advance(timedelta(minutes=1))
    room.restart()
    assert not exists(room)
    waiting = room.node.document(room.document).waiting
    assert waiting.failed is ("Room.close" in statement), "only messages to the deleted room fail"
    assert waiting.failed or waiting.ended_ms, "the tombstone waits only for its purge"
    room.visitor("ann@acme").create()
    assert_ends_after(room, HOUR)


@pytest.mark.parametrize(("who", "left"), [("ann@acme", HOUR), ("stranger@acme", HOUR / 2)])
def test_only_admitted_increments_restart_the_period(define: Define, who: str, left: timedelta) -> None:
    room, _ = room_that(define, "pass")
    room.advance(HOUR / 2)
    stream = room.node.open_stream(lambda *events: None)
    room.node.submit(stream, [Operation(1, Kind.ADD, *room.document, who, "likes", b'{"by":1}')], [])
    room.settle()
    assert_ends_after(room, left)


def test_a_rejected_delivery_does_not_restart_the_period(define: Define) -> None:
    room, _ = room_that(define, "pass")
    stranger = room.beside(define(STRANGER).Stranger)
    room.advance(HOUR / 2)
    stranger.visitor("ann@acme").prepare()
    assert room.history()["commands"][-1]["code"] == "REJECTED"
    assert_ends_after(room, HOUR / 2)


def test_the_longest_period_can_be_scheduled(define: Define) -> None:
    room = define(ROOM.replace("STATEMENT", "pass").replace("timedelta(hours=1)", "timedelta.max")).Room.simulate()
    room.restart()
    room.advance(HOUR)
    assert exists(room)
