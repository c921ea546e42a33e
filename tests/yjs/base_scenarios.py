"""The scenarios that both Yjs document bases must pass. Each takes a simulation of team_note.py or its TypeScript twin."""

from contextlib import suppress
from datetime import timedelta

import pytest

from cluster import Blob, Refused
from cluster.errors import PermissionDenied
from cluster.yjs.ydocument import (
    COMPACT_BYTES_MAX,
    COMPACT_BYTES_MIN,
    IDLE_DELAY,
    RETRY_DELAY,
    ROW_BYTES,
    SHORT_LOG_RETRY_DELAY,
    TRIM_ROWS_MAX,
)
from tests.counting import count_lines
from tests.restores import STATES_MAX, copies, has_timers, record_states

LOG_BYTES_MAX = 512 * 1024
SNAPSHOT = Blob(b"snapshot")


class Room:
    """A simulated note with an editor, a reader, a stranger and the compactor."""

    def __init__(self, note):
        self.note = note
        self.editor, self.reader, self.stranger, self.compactor = (
            self.note.visitor(f"{name}@acme") for name in ("ann", "rita", "sam", "merger")
        )

    def grow(self, size):
        """Add one update that takes `size` bytes of the log."""
        self.editor.push(data="A" * (size - ROW_BYTES))

    def requests(self):
        return [ask.request["through"] for ask in self.compactor.asks()]

    def compact(self, snapshot=SNAPSHOT):
        """Do what the compactor does."""
        (ask,) = self.compactor.asks()
        self.compactor.compact(through=ask.request["through"], snapshot=snapshot)
        ask.answer(True)


def updates_are_numbered_and_never_parsed(room):
    file = room.editor.upload(b"x" * 300_000)
    room.editor.push(data="not base64")
    room.editor.push_file(file=file)
    view = room.reader.view()
    assert view.pop("content_id")
    reference = {"hash": file.hash, "size": 300_000, "media_type": "application/octet-stream"}
    updates = {"1": {"number": 1, "data": "not base64", "file": None}, "2": {"number": 2, "data": "", "file": reference}}
    assert view == {"snapshot": None, "through": 0, "last": 2, "updates": updates, "edits": 2}
    assert room.reader.blob(file.hash).size == 300_000


def each_role_has_only_its_rights(room):
    room.editor.push(data="AAA=")
    assert room.editor.view()["editable"] is True
    assert "editable" not in room.reader.view()
    assert room.compactor.view()["updates"] == room.editor.view()["updates"] != {}
    assert {name for name, value in room.stranger.view().items() if value} == {"edits"}
    for visitor in (room.reader, room.stranger, room.compactor):
        with pytest.raises(PermissionDenied):
            visitor.push(data="AAA=")
        with pytest.raises(PermissionDenied):
            visitor.push_file(file=SNAPSHOT)
    with pytest.raises(PermissionDenied):
        room.editor.compact(through=1, snapshot=SNAPSHOT)


def only_readers_see_cursors(room):
    editor, reader, stranger = room.editor.watch(), room.reader.watch(), room.stranger.watch()
    cursor = {"client": 7, "clock": 1, "state": "{}"}
    editor.present(cursor)
    assert list(reader.view["awareness"].values()) == [cursor]
    assert stranger.view["awareness"] == {}


def a_long_log_is_compacted_and_later_updates_remain(room):
    room.grow(COMPACT_BYTES_MIN - 1)
    assert room.requests() == []
    room.editor.push(data="")
    room.editor.push(data="AAA=")
    assert room.requests() == [2]
    content_id = room.reader.view()["content_id"]
    room.compact()
    view = room.reader.view()
    assert (view["through"], view["last"], list(view["updates"]), view["content_id"]) == (2, 3, ["3"], content_id)
    assert room.reader.blob(view["snapshot"]["hash"]).data == SNAPSHOT.data
    assert room.requests() == []


def the_threshold_grows_with_the_snapshot(room):
    room.grow(COMPACT_BYTES_MIN)
    for size, threshold in ((100_000, 100_000), (300_000, COMPACT_BYTES_MAX)):
        room.compact(room.compactor.upload(b"x" * size))
        room.grow(threshold - 1)
        assert room.requests() == []
        room.editor.push(data="")
        assert room.requests() == [room.reader.view()["last"]]


def an_outdated_or_impossible_snapshot_is_ignored(room):
    for _ in range(3):
        room.editor.push(data="AAA=")
    room.compactor.compact(through=2, snapshot=SNAPSHOT)
    before = room.reader.view()
    for through in (-1, 1, 2, 4):
        room.compactor.compact(through=through, snapshot=Blob(b"other"))
    assert room.reader.view() == before


def a_full_log_refuses_updates_until_the_compactor_returns(room):
    for _ in range(LOG_BYTES_MAX // COMPACT_BYTES_MIN):
        room.grow(COMPACT_BYTES_MIN)
    for _ in range(4):
        with pytest.raises(Refused) as refused:
            room.editor.push(data="AAA=")
        assert type(refused.value).__name__ == "LogFull"
        room.note.advance(IDLE_DELAY)
    room.compact()
    room.editor.push(data="AAA=")
    assert list(room.reader.view()["updates"]) == ["9"]


def a_log_that_grew_during_a_compaction_is_compacted_again(room):
    room.grow(COMPACT_BYTES_MIN)
    room.grow(COMPACT_BYTES_MIN)
    room.grow(COMPACT_BYTES_MIN)
    assert room.requests() == [2], "only a doubling repeats the request"
    room.compact()
    room.note.advance(RETRY_DELAY)
    assert room.requests() == [3]


def an_idle_note_is_compacted_and_then_has_no_timers(room):
    for _ in range(3):
        room.editor.push(data="AAA=")
        room.note.advance(IDLE_DELAY / 2)
        assert room.requests() == []
    room.note.advance(IDLE_DELAY / 2)
    room.compact()
    assert room.reader.view()["updates"] == {}
    assert not has_timers(room.note)


def a_partial_compaction_is_repeated_only_after_a_delay(room):
    for size, delay in ((ROW_BYTES, SHORT_LOG_RETRY_DELAY), (COMPACT_BYTES_MIN, RETRY_DELAY)):
        room.grow(ROW_BYTES)
        room.grow(size)
        room.note.advance(IDLE_DELAY)
        for _ in range(2):
            (ask,) = room.compactor.asks()
            room.compactor.compact(through=ask.request["through"] - 1, snapshot=SNAPSHOT)
            ask.answer(True)
            room.note.advance(delay / 2)
            assert room.requests() == []
            room.note.advance(delay / 2)


def a_failed_compaction_is_retried_after_a_delay(room):
    room.grow(COMPACT_BYTES_MIN)
    for fail in (lambda ask: ask.refuse("out of memory"), lambda ask: ask.answer(True)):  # the second sends no snapshot
        fail(*room.compactor.asks())
        room.editor.push(data="")
        assert room.requests() == []
        room.note.advance(RETRY_DELAY)
        assert room.requests() == [room.reader.view()["last"]]


def an_update_costs_the_same_however_long_the_log_is(room):
    def cost():
        return count_lines(lambda: room.editor.push(data="AAA="))

    screen = room.reader.watch()
    for _ in range(STATES_MAX):  # these also record the state
        cost()
    short = cost()
    for _ in range(100):
        room.editor.push(data="AAA=")
    assert cost() < short + 100
    assert len(screen.view["updates"]) == STATES_MAX + 102


def a_very_long_log_is_trimmed_in_several_commands(room):
    count = 2 * TRIM_ROWS_MAX + 1
    for _ in range(count + 1):
        room.editor.push(data="")
    room.compactor.compact(through=count, snapshot=SNAPSHOT)
    room.note.advance(timedelta(seconds=1))
    assert list(room.reader.view()["updates"]) == [str(count + 1)]
    assert room.note.state["log_bytes"] == ROW_BYTES


SCENARIOS = [
    updates_are_numbered_and_never_parsed,
    each_role_has_only_its_rights,
    only_readers_see_cursors,
    a_long_log_is_compacted_and_later_updates_remain,
    the_threshold_grows_with_the_snapshot,
    an_outdated_or_impossible_snapshot_is_ignored,
    a_full_log_refuses_updates_until_the_compactor_returns,
    a_log_that_grew_during_a_compaction_is_compacted_again,
    an_idle_note_is_compacted_and_then_has_no_timers,
    a_partial_compaction_is_repeated_only_after_a_delay,
    a_failed_compaction_is_retried_after_a_delay,
    an_update_costs_the_same_however_long_the_log_is,
]
LONG_SCENARIO = a_very_long_log_is_trimmed_in_several_commands


def check(cls, scenario):
    """Run a scenario, and check that the note continues from a restore and from a fork of each step."""
    room = Room(cls.simulate(by="ann@acme"))
    room.editor.share(user="ann@acme", role="editor")
    room.editor.share(user="rita@acme", role="reader")
    states = record_states(room.note, room.editor, room.compactor)
    scenario(room)
    assert room.note.replay().equal
    for copy in map(Room, copies(room.note, cls, states)):
        copy.note.advance(2 * IDLE_DELAY)  # for this long, a full log in TypeScript counts on its alarm
        with suppress(Refused):  # a full log whose alarm survived the restore
            copy.editor.push(data="AAA=")
        copy.note.advance(IDLE_DELAY)
        copy.compact()
        assert copy.reader.view()["updates"] == {}
        assert not has_timers(copy.note)
    assert room.note.errors == []
