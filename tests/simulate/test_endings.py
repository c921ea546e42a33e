"""Tests of `ctx.delete` and `delete_after` as an author sees them."""

from __future__ import annotations

from datetime import timedelta
from random import Random
from types import ModuleType

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import DocumentDeleted, HandlerFailed, InvalidBundle, PermissionDenied
from cluster.shard.model.lifetime import UNLOGGED_MS
from cluster.shard.storage.engine import Family
from cluster.simulate import Simulation
from tests.seeds import seeds
from tests.simulate.conftest import Define
from tests.simulate.lifetimes import HOUR, MOMENT, assert_ends_after

OPTION = ", delete_after=timedelta(hours=1)"
ROOM = f"""
from datetime import timedelta
from moot import Blob, Command, Document, Principal, field, on, read


class Room(Document, on_missing="create"{OPTION}):
    cheers: int = field.public(0)
    picture: Blob | None = None

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent != "stranger"

    @on.construct
    def open(self, ctx: Command, doomed: bool = False) -> None:
        ctx.every(timedelta(minutes=25), self.tick)
        if doomed:
            ctx.delete()

    @on.alarm
    def tick(self, ctx: Command) -> None:
        pass

    @on.message
    def cheer(self, ctx: Command) -> None:
        self.cheers += 1

    @on.message
    def hang(self, ctx: Command, picture: Blob) -> None:
        self.picture = picture

    @on.message
    def finish(self, ctx: Command, shares: int = 1) -> int:
        ctx.send(Room.cheer, "lobby")
        ctx.delete()
        ctx.send(Room.cheer, "lobby")
        return 6 // shares

    @on.message
    def wind_down(self, ctx: Command) -> None:
        ctx.start(self.linger)

    async def linger(self, ctx: Command) -> None:
        await ctx.sleep(timedelta(minutes=1))
        ctx.delete()
"""


@pytest.fixture
def code(define: Define) -> ModuleType:
    return define(ROOM)


@pytest.fixture
def room(code: ModuleType) -> Simulation:
    return code.Room.simulate()


def test_a_handler_deletes_its_document_only_if_it_succeeds(room: Simulation) -> None:
    ann = room.visitor("ann@acme")
    screen = ann.watch()
    with pytest.raises(HandlerFailed):
        ann.finish(shares=0)
    ann.cheer()
    assert ann.finish() == 6
    assert isinstance(screen.ended, DocumentDeleted)
    with pytest.raises(DocumentDeleted):
        ann.cheer()
    with pytest.raises(HandlerFailed):
        ann.create(doomed=True)
    ann.create()
    assert_ends_after(room, HOUR)


def test_a_flow_deletes_a_document_that_never_expires(define: Define) -> None:
    room = define(ROOM.replace(OPTION, "")).Room.simulate()
    room.visitor("ann@acme").wind_down()
    assert_ends_after(room, timedelta(minutes=1))


@pytest.mark.parametrize("hook", ["connect", "disconnect"])
def test_a_connection_handler_deletes_its_document(define: Define, hook: str) -> None:
    room = define(f"{ROOM}\n    @on.{hook}\n    def end(self, ctx: Command) -> None:\n        ctx.delete()\n").Room.simulate()
    if hook == "disconnect":
        room.visitor("ann@acme").watch().close()
    with pytest.raises(DocumentDeleted):
        room.visitor("ann@acme").watch()


@pytest.mark.slow
def test_last_messages_outlast_a_restart_and_the_retention(code: ModuleType, room: Simulation) -> None:
    lobby = room.beside(code.Room, key="lobby")
    screen = lobby.visitor("bob@acme").watch()
    room.part(lobby)
    room.visitor("ann@acme").finish()
    room.restart()
    room.node.core.metadata.settings.history_ms = 1.0
    room.advance(26 * HOUR)
    room.join()
    assert screen.view["cheers"] == 2
    room.advance(26 * HOUR)
    assert room.node.document(room.document).epoch == 0


def test_messages_restart_the_period_but_alarms_and_denied_callers_do_not(room: Simulation) -> None:
    room.advance(HOUR / 2)
    room.visitor("ann@acme").cheer()
    room.advance(HOUR / 2)
    stranger = room.visitor("stranger@acme")
    for attempt in (stranger.cheer, stranger.view, stranger.watch):
        with pytest.raises(PermissionDenied):
            attempt()
    assert_ends_after(room, HOUR / 2)


@pytest.mark.parametrize("seed", seeds(range(3)))
def test_a_document_outlives_its_last_read_by_its_period_and_few_reads_are_logged(define: Define, seed: int) -> None:
    random, period = Random(seed), 30 * HOUR  # a restart renews only the periods that are about to end
    room = define(ROOM.replace("hours=1", "hours=30").replace("minutes=25", "days=25")).Room.simulate()
    ann = room.visitor("ann@acme")
    for _ in range(2):
        room.advance(period * random.uniform(0.5, 0.95))
        for _ in range(5):
            ann.view()
            room.advance(period / 100)
            random.choice([ann.cheer, room.restart, ann.view])()
    ann.view()
    room.restart()
    assert [row["kind"] for row in room.history()["commands"]].count("renew") == 2
    assert_ends_after(room, period + period / 10 - period * 5 / 100)


def test_viewers_cost_two_commands_however_long_they_stay(room: Simulation) -> None:
    for screen in [room.visitor(who).watch() for who in ("ann@acme", "bob@acme")]:
        room.advance(3 * HOUR)
        screen.close()
    assert_ends_after(room, HOUR)
    assert [row["kind"] for row in room.history()["commands"]].count("renew") == 2


def test_restarts_do_not_shorten_a_long_period_and_extend_it_only_by_seconds(define: Define) -> None:
    room = define(ROOM.replace("hours=1", "hours=9")).Room.simulate()
    ann = room.visitor("ann@acme")
    ann.watch()
    room.advance(3 * HOUR)
    room.node.restart()  # the viewer never returns
    room.advance(7 * HOUR)
    room.node.restart()
    assert_ends_after(room, 2 * HOUR + timedelta(milliseconds=UNLOGGED_MS))


def test_a_period_that_ends_while_the_leader_cannot_act_restarts(room: Simulation) -> None:
    room.node.now_ms += 5 * HOUR // MOMENT
    room.settle()
    assert_ends_after(room, HOUR)


def test_an_idle_document_follows_the_latest_code(define: Define) -> None:
    source = ROOM.replace("minutes=25", "days=25")
    room = define(source).Room.simulate()
    room.node.deploy(room.document.space, from_source(source.replace("hours=1", "hours=3")).encode())
    assert_ends_after(room, 3 * HOUR)


def test_files_go_with_the_document_and_history_stays_by_default(room: Simulation) -> None:
    ann, data = room.visitor("ann@acme"), b"picture " * 40_000
    ann.hang(picture=ann.upload(data))
    room.advance(72 * HOUR)
    assert not any(data[:80] in value for family in Family for _, value in room.node._engine.scan(family, b"", b"\xff"))
    assert room.history()["commands"][-1]["kind"] == "expire"


@pytest.mark.parametrize("period", ["3600", "timedelta(seconds=9)"])
def test_an_invalid_period_is_rejected(period: str) -> None:
    with pytest.raises(InvalidBundle, match="at least 10 seconds"):
        BundleLoader().load(from_source(ROOM.replace("timedelta(hours=1)", period)).encode())
