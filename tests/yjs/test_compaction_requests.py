"""Tests when the Python base for Yjs documents asks for a compaction."""

from pathlib import Path

import pytest

from cluster.simulate import load
from cluster.yjs.ydocument import COMPACT_BYTES_MIN, IDLE_DELAY, RETRY_DELAY, ROW_BYTES
from tests.restores import has_timers
from tests.yjs.base_scenarios import SNAPSHOT, Room

NOTE = Path(__file__).with_name("team_note.py")


@pytest.fixture(scope="module")
def note_class():
    return load(NOTE)


def room_of(cls):
    room = Room(cls.simulate(by="ann@acme"))
    room.editor.share(user="ann@acme", role="editor")
    return room


def test_a_short_log_is_compacted_when_idle_and_not_retried_soon(note_class):
    room = room_of(note_class)
    room.grow(ROW_BYTES)
    room.grow(ROW_BYTES)
    room.note.advance(IDLE_DELAY)
    assert (room.requests(), room.note.state["compacting"]) == ([2], 0)
    room.compactor.compact(through=1, snapshot=SNAPSHOT)
    room.compactor.asks()[0].answer(True)
    room.note.advance(RETRY_DELAY)
    assert room.requests() == []
    room.grow(ROW_BYTES)
    room.compactor.compact(through=3, snapshot=SNAPSHOT)
    assert not has_timers(room.note)


def test_a_partial_compaction_keeps_the_alarm_for_the_remaining_updates(note_class):
    room = room_of(note_class)
    room.grow(ROW_BYTES)
    room.grow(ROW_BYTES)
    room.compactor.compact(through=1, snapshot=SNAPSHOT)
    room.note.advance(IDLE_DELAY)
    assert room.requests() == [2]


def test_a_failed_compaction_of_a_long_log_is_retried_soon(note_class):
    room = room_of(note_class)
    room.grow(COMPACT_BYTES_MIN)
    room.compactor.asks()[0].refuse("out of memory")
    assert room.requests() == []
    room.note.advance(RETRY_DELAY)
    assert room.requests() == [1]
