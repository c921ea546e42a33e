"""Tests for moving a cursor forward and backward through a history."""

from __future__ import annotations

import random

import pytest

from cluster.errors import InvalidRequest
from cluster.examples.chat import Room
from cluster.replay import cursor
from cluster.replay.cursor import Cursor
from cluster.replay.timeline import steps


def test_a_cursor_shows_the_same_state_at_each_step_from_any_direction(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cursor, "RECORD_EVERY", 4)
    room = Room.simulate(by="ann@acme", title="tea")
    ann = room.visitor("ann@acme")
    for number in range(9):
        ann.say(text=f"line {number}")
    ann.delete()
    ann.create(title="coffee")
    ann.say(text="again")
    history = room.history()
    past = [None, *(None if step.instance is None else step.instance.state() for step in steps(history))]
    going = Cursor(history)
    for place in random.Random(1).choices(range(len(past)), k=60):
        going.go_to(place)
        assert (going.done, going.instance and going.instance.state()) == (place, past[place])


def test_a_history_may_grow_under_a_cursor() -> None:
    room = Room.simulate(by="ann@acme", title="tea")
    room.visitor("ann@acme").say(text="one")
    history = room.history()
    later = history["commands"].pop()
    going = Cursor(history)
    going.go_to(1)
    history["commands"].append(later)
    going.go_to(2)
    assert going.instance is not None
    assert len(going.instance.state()["messages"]) == 1


def test_a_history_without_its_beginning_is_refused() -> None:
    room = Room.simulate(by="ann@acme", title="tea")
    room.visitor("ann@acme").say(text="one")
    history = room.history()
    del history["commands"][0]
    with pytest.raises(InvalidRequest, match="document's creation"):
        Cursor(history).go_to(1)
