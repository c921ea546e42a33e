"""Tests that viewers get each event at most once, only while they watch, and only if the command succeeded."""

from __future__ import annotations

from cluster.examples.dice import Dice


def test_events_during_a_disconnection_are_not_sent_later() -> None:
    table = Dice.simulate(by="alice@acme")
    alice, bob = table.visitor("alice@acme"), table.visitor("bob@acme")
    screen = bob.watch()
    alice.roll()
    bob.drop()
    alice.roll()
    alice.roll()
    bob.connect()
    assert screen.position == alice.position, "the state has come after"
    assert len(screen.events) == 1
    alice.roll()
    assert [event.position.index for event in screen.events] == [2, 5]


def test_earlier_events_are_not_sent_to_new_screens_or_after_a_restart() -> None:
    table = Dice.simulate(by="alice@acme")
    alice = table.visitor("alice@acme")
    alice.roll()
    screen = alice.watch()
    assert screen.events == []
    table.restart()
    assert screen.position == alice.position
    assert screen.events == []


def test_events_of_many_commands_come_in_order() -> None:
    table = Dice.simulate(by="alice@acme")
    alice, bob = table.visitor("alice@acme"), table.visitor("bob@acme")
    screen = bob.watch()
    for _ in range(20):
        alice.roll()
        bob.roll_hidden()
    assert [event.position.index for event in screen.events] == list(range(2, 42))
    assert [event.value["by"] for event in screen.events] == ["alice@acme", "bob@acme"] * 20
