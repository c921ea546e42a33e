"""Tests for the dice example: events for all viewers or for one."""

from __future__ import annotations

import pytest

from cluster.chaos import Actor, Chaos, Run, eventually, rule
from cluster.examples.dice import SIDES, Dice
from cluster.pytest_plugin import RunChaos


class Rollers(Chaos[Dice]):
    @rule(weight=3)
    async def roll(self, me: Actor) -> None:
        await me.roll()

    @rule
    async def roll_hidden(self, me: Actor) -> None:
        await me.roll_hidden()

    @eventually
    def nobody_has_more_sixes_than_rolls(self, table: Dice, run: Run) -> None:
        for who, sixes in table.sixes.items():
            assert sixes <= sum(call.applied for call in run.calls("roll") if call.who == who)


@pytest.mark.extended
def test_no_player_has_more_sixes_than_rolls(chaos: RunChaos) -> None:
    chaos(Rollers)


def test_every_viewer_gets_a_roll_once() -> None:
    table = Dice.simulate(by="alice@acme")
    alice, bob = table.visitor("alice@acme"), table.visitor("bob@acme")
    screens = [alice.watch(), bob.watch()]
    alice.roll()
    (heard,) = screens[0].events
    assert screens[1].events == [heard]
    assert (heard.name, heard.value["by"]) == ("Rolled", "alice@acme")
    assert 1 <= heard.value["face"] <= SIDES
    assert heard.position == alice.position == screens[1].position


def test_a_hidden_roll_is_sent_only_to_the_roller() -> None:
    table = Dice.simulate(by="alice@acme")
    alice, bob = table.visitor("alice@acme"), table.visitor("bob@acme")
    hers, his = alice.watch(), bob.watch()
    alice.roll_hidden()
    assert len(hers.events) == 1
    assert his.events == []
    assert his.position == hers.position, "that something happened is no secret"


def test_sixes_are_state_and_rolls_are_not() -> None:
    table = Dice.simulate(by="alice@acme", seed=3)
    alice = table.visitor("alice@acme")
    screen = alice.watch()
    for _ in range(40):
        alice.roll()
    sixes = sum(heard.value["face"] == SIDES for heard in screen.events)
    assert sixes > 0
    assert alice.view() == {"sixes": {"alice@acme": sixes}}
    assert table.replay().equal
