"""Tests for the lobby example: handlers that run when viewers connect and disconnect."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from cluster.chaos import Actor, Chaos, Run, eventually, rule
from cluster.examples.lobby import Full, Lobby
from cluster.pytest_plugin import RunChaos


class Guests(Chaos[Lobby]):
    """Four windows, one person with two of them, and seldom a seat for each."""

    actors = ("ann@test", "ann@test", "bob@test", "cleo@test")

    @rule
    async def resize(self, me: Actor) -> None:
        await me.resize(size=me.random.randint(1, 5))

    @rule
    async def leave(self, me: Actor) -> None:
        me.leave()

    @eventually
    def every_window_has_a_seat_and_no_seat_is_left_over(self, lobby: Lobby, run: Run) -> None:
        watching = Counter(actor.who for actor in run.actors if actor.view is not None)
        assert Counter(str(seat.who) for seat in lobby.seats) == watching


@pytest.mark.extended
def test_every_viewer_has_a_seat(chaos: RunChaos) -> None:
    chaos(Guests)


def sitting(view: Any) -> list[str]:
    return [seat["who"] for seat in view["seats"].values()]


def test_a_viewer_without_a_free_seat_is_refused() -> None:
    lobby = Lobby.simulate(size=1)
    hers = lobby.visitor("alice@acme").watch()
    eve = lobby.visitor("eve@acme")
    with pytest.raises(Full):
        eve.watch()
    assert len(hers.view["seats"]) == 1
    eve.resize(size=2)
    assert sitting(eve.watch().view) == ["alice@acme", "eve@acme"]


def test_each_connect_and_disconnect_is_logged_once_although_the_node_restarts() -> None:
    lobby = Lobby.simulate()
    alice, bob = lobby.visitor("alice@acme"), lobby.visitor("bob@acme")
    alice.watch()
    screen = bob.watch()
    alice.drop()
    lobby.restart()
    assert (screen.ended, sitting(screen.view)) == (None, ["bob@acme"])
    told = [(row["kind"], row["sender"]) for row in lobby.history()["commands"] if "connect" in row["kind"]]
    assert told == [
        ("connect", "alice@acme"),
        ("connect", "bob@acme"),
        ("disconnect", "alice@acme"),
        ("disconnect", "bob@acme"),
        ("connect", "bob@acme"),
    ]
    assert lobby.errors == []
    assert lobby.replay().equal
