"""Tests for the builder that collects a turn's output."""

from __future__ import annotations

import pytest

from cluster.shard.messages.ready import ReadyBuilder

ADDITIONS = {
    "persisted": lambda turn: turn.persisted.append((1, 1, 1)),
    "raft_now": lambda turn: turn.send_now("n2", "item"),
    "raft_after_sync": lambda turn: turn.send_when_durable("n2", "item"),
    "bulk": lambda turn: turn.send_bulk("n2", "item"),
    "replies": lambda turn: turn.reply(("n1", 1), "reply"),
    "deltas": lambda turn: turn.delta(("n1", 1), "delta"),
    "earlier": lambda turn: turn.group_delta(("n1", -1), "delta"),
    "round_needed": lambda turn: setattr(turn, "round_needed", True),
    "files_kept": lambda turn: turn.files_kept.append("file"),
}


@pytest.mark.parametrize("field", ADDITIONS)
def test_each_kind_of_output_is_taken_once(field):
    turn = ReadyBuilder()
    assert (turn.empty, turn.complete, turn.logged_bytes) == (True, 0, 0)
    ADDITIONS[field](turn)
    assert not turn.empty

    taken = turn.take()
    assert (bool(getattr(taken, field)), taken.sync_needed) == (True, field == "raft_after_sync")
    assert (turn.empty, turn.sync_needed) == (True, False)


def test_the_delta_of_a_group_stays_between_those_of_single_viewers():
    turn = ReadyBuilder()
    turn.delta("viewer", "joins")
    turn.group_delta("group", "first")
    turn.group_delta("group", "second")
    turn.delta("viewer", "leaves")
    assert [*turn.earlier, turn.deltas] == [
        {"viewer": ["joins"]},
        {"group": ["first"]},
        {"group": ["second"]},
        {"viewer": ["leaves"]},
    ]
