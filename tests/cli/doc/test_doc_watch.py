"""Tests for how `moot doc watch` formats one update."""

from __future__ import annotations

import json

import pytest

from cluster.cli.doc.commands import _show_change
from cluster.client import Change
from cluster.foundation.session.operations import PassedEvent
from cluster.ids import Position

PLACE = Position(1, 7)
ROLLED = PassedEvent("Rolled", {"face": 4}, PLACE)
SIX = {"op": "replace", "path": "/sixes", "value": 6}


def test_events_are_shown_after_changes(capsys: pytest.CaptureFixture[str]) -> None:
    _show_change(Change(PLACE, {"sixes": 6}, [SIX], events=[ROLLED]), as_json=False)
    assert [line.split() for line in capsys.readouterr().out.splitlines()] == [
        ["1.7", "replace", "/sixes", "6"],
        ["Rolled", '{"face":', "4}"],
    ]
    _show_change(Change(PLACE, {"sixes": 6}, [SIX], events=[ROLLED]), as_json=True)
    told = json.loads(capsys.readouterr().out)
    assert (told["patch"], told["events"]) == ([SIX], [{"name": "Rolled", "value": {"face": 4}}])


def test_a_hidden_change_is_shown_as_a_position_only(capsys: pytest.CaptureFixture[str]) -> None:
    _show_change(Change(PLACE, {}, []), as_json=False)
    assert capsys.readouterr().out.split() == ["1.7", "no", "visible", "change"]
