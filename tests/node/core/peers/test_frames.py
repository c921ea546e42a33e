"""Tests that large frames are split without losing or reordering anything."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.node.core.peers import frames
from cluster.shard.messages.ready import AnswerItem, ForwardItem


def forward(count):
    operations = [Operation(number, Kind.SEND, "s", "k", "a@b", "c", bytes(100)) for number in range(count)]
    return ForwardItem(1, 2, operations, [(number, b"trace") for number in range(0, count, 2)])


def answer(deltas, replies):
    deltas = [Delta(number, 1, 2, 1, 3, body=bytes(100)) for number in range(deltas)]
    return AnswerItem(2, deltas, [Reply(number, payload=bytes(100)) for number in range(replies)])


def flatten(items):
    parts = ("operations", "deltas", "replies")
    return [(item.stream, each) for item in items for part in parts for each in getattr(item, part, ())]


@pytest.mark.parametrize("items", [[forward(2)], [forward(5), answer(1, 1)], [answer(2, 0), answer(0, 2), answer(3, 5)]])
def test_a_frame_above_the_limit_is_split_in_order(monkeypatch, items) -> None:
    (whole,) = frames.pack_raft(items)
    for limit, count in ((len(whole), 1), (len(whole) - 1, 2), (1, len(flatten(items)))):
        monkeypatch.setattr(frames, "FRAME_BYTES_SPLIT", limit)
        packed = frames.pack_raft(items)
        assert len(packed) == count
        assert flatten(item for frame in packed for item in frames.unpack_raft(frame)) == flatten(items)


def test_a_trace_context_stays_with_its_operation(monkeypatch) -> None:
    monkeypatch.setattr(frames, "FRAME_BYTES_SPLIT", 1)
    items = [item for frame in frames.pack_raft([forward(3)]) for item in frames.unpack_raft(frame)]
    assert [item.traces for item in items] == [[(0, b"trace")], [], [(2, b"trace")]]


def test_a_bulk_frame_is_split_only_between_items(monkeypatch) -> None:
    items = [forward(5), forward(4), forward(3), forward(2)]
    (whole,) = frames.pack_bulk(items)
    for limit, size in ((len(whole), 4), (len(frames.pack_bulk(items[:2])[0]) - 1, 2), (1, 1)):
        expected = [frames.pack_liveness(items[at : at + size]) for at in range(0, 4, size)]
        monkeypatch.setattr(frames, "BULK_BYTES_SPLIT", limit)
        assert frames.pack_bulk(items) == expected


@pytest.mark.parametrize("item", [answer(1, 0), answer(0, 1), forward(1)])
def test_a_response_that_fits_no_frame_becomes_a_final_error(monkeypatch, item) -> None:
    (whole,) = frames.pack_raft([item])
    monkeypatch.setattr(frames, "FRAME_BYTES_SPLIT", 1)
    monkeypatch.setattr(frames, "FRAME_BYTES_MAX", len(whole))
    assert frames.pack_raft([item]) == [whole]

    monkeypatch.setattr(frames, "FRAME_BYTES_MAX", len(whole) - 1)
    (frame,) = frames.pack_raft([item])
    ((_, part),) = flatten(frames.unpack_raft(frame))
    assert frame == whole if isinstance(item, ForwardItem) else not part.failure.retryable
