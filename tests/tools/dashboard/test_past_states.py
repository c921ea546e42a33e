"""Tests for the states and commands that the dashboard derives from a history."""

import base64
import re

import pytest

from cluster.errors import InvalidRequest
from cluster.examples.chat import Room
from cluster.ids import Principal
from cluster.replay.timeline import at, end, shown
from cluster.tools.dashboard import past_states
from cluster.tools.dashboard.past_states import PastStates

ANN, EVE = Principal("ann", "acme"), Principal("eve", "acme")


@pytest.fixture(name="past")
def past_of_a_room():
    room = Room.simulate(title="Lobby", by="ann@acme")
    ann = room.visitor("ann@acme")
    for word in ("one", "two", "three"):
        ann.say(text=word)
    return PastStates(room.history())


@pytest.mark.parametrize("order", [(1, 2, 3, 4), (4, 3, 2, 1), (4, 4, 1, 3)])
def test_every_step_shows_the_document_as_it_was_then_in_whatever_order(past, order):
    for step in order:
        _, instance = at(past.exported, step)
        assert past.at(step, None)["value"] == shown(instance, None)
        assert len(past.at(step, ANN)["value"]["messages"]) == step - 1


def test_a_step_names_what_it_has_changed(past):
    (changed,) = past.at(3, ANN)["changed"]
    assert re.fullmatch(r"/messages/\w+", changed)
    assert past.at(3, EVE)["changed"] == [], "who is no member sees no messages"


def test_a_value_has_its_causes_with_their_steps(past):
    (cause,) = past.why("/title", 1)["causes"]
    assert (cause["step"], cause["sender"], cause["before"], cause["after"]) == (1, "ann@acme", None, '"Lobby"')


def test_causes_and_commands_can_be_continued_to_the_first(past, monkeypatch):
    few = past.why("/messages", 3)
    assert ([each["step"] for each in few["causes"]], few["more"]) == ([4, 3, 2], True)
    assert not past.why("/messages", 4)["more"]

    monkeypatch.setattr(past_states, "COMMANDS_PER_PAGE", 3)
    newest = past.page(past.last)
    oldest = past.page(newest["older"])
    assert ([each["step"] for each in newest["commands"] + oldest["commands"]], oldest["older"]) == ([4, 3, 2, 1], None)


def test_a_document_is_shown_after_all_its_commands_were_deleted(past):
    record = base64.b64encode(end(past.exported).record()).decode()
    left = PastStates(past.exported | {"commands": [], "whole": False, "record": record})
    assert left.at(left.last, ANN) == past.at(past.last, ANN) | {"command": None, "changed": []}
    with pytest.raises(InvalidRequest):
        past.at(0, ANN)
