"""Tests when the Python base for Yjs documents asks for a compaction, in the current edition and in edition 0.5."""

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


@pytest.fixture(scope="module")
def pinned_class(tmp_path_factory):
    path = tmp_path_factory.mktemp("pinned") / "pinned_note.py"
    path.write_text(f'# moot: edition = "0.5"\n{NOTE.read_text()}')
    return load(path)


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


def test_edition_0_5_asks_once_for_a_long_log_and_again_right_after_a_success(pinned_class):
    room = room_of(pinned_class)
    room.grow(ROW_BYTES)
    assert (room.requests(), has_timers(room.note)) == ([], False)
    room.grow(COMPACT_BYTES_MIN)
    room.grow(COMPACT_BYTES_MIN)
    assert room.requests() == [2]
    room.compact()
    assert room.requests() == [3]
    room.compact()
    assert (room.requests(), has_timers(room.note)) == ([], False)


@pytest.mark.parametrize("edition", ["note_class", "pinned_class"])
def test_a_failed_compaction_of_a_long_log_is_retried_soon(request, edition):
    room = room_of(request.getfixturevalue(edition))
    room.grow(COMPACT_BYTES_MIN)
    room.compactor.asks()[0].refuse("out of memory")
    assert room.requests() == []
    room.note.advance(RETRY_DELAY)
    assert room.requests() == [1]
