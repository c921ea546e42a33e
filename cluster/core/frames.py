"""Encodes what one turn has for one peer into one frame, and decodes frames.

A frame is a msgpack list of tagged arrays. Types are checked while decoding: an invalid frame raises InvalidRequest.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from cluster.core.liveness import LivenessMessage
from cluster.errors import InvalidRequest
from cluster.shard.messages.ready import AnswerItem, BulkLaneItem, ForwardItem, RaftLaneItem
from cluster.shard.model.decoders import of_msgpack

FRAME_BYTES_SPLIT = 16 * 1024 * 1024
"""Larger frames are split. Transports limit the size of a frame, and a turn may have many large views for one peer."""


class UnreadableFrames(NamedTuple):
    """Frames of one peer that did not decode. why: of the last one. last_ms: when that came."""

    total: int
    last_ms: float
    why: str


_encoder = msgspec.msgpack.Encoder()
unpack_liveness = of_msgpack(list[LivenessMessage], InvalidRequest, "a liveness frame does not decode")
unpack_raft = of_msgpack(list[RaftLaneItem], InvalidRequest, "a raft frame does not decode")
unpack_bulk = of_msgpack(list[BulkLaneItem], InvalidRequest, "a bulk frame does not decode")


def pack_liveness(messages: list[LivenessMessage]) -> bytes:
    return _encoder.encode(messages)


def pack_raft(items: list[RaftLaneItem]) -> list[bytes]:
    """One frame, or several in order when it would be larger than FRAME_BYTES_SPLIT."""
    frame = _encoder.encode(items)
    if len(frame) <= FRAME_BYTES_SPLIT:
        return [frame]
    if len(items) > 1:
        middle = len(items) // 2
        return pack_raft(items[:middle]) + pack_raft(items[middle:])
    halves = _halves(items[0])
    return [frame] if halves is None else pack_raft([halves[0]]) + pack_raft([halves[1]])


def _halves(item: RaftLaneItem) -> tuple[RaftLaneItem, RaftLaneItem] | None:
    """Split an item into two, in order. None for kinds that cannot be split; the size of each of those is limited elsewhere."""
    if isinstance(item, ForwardItem) and len(item.operations) > 1:
        middle = len(item.operations) // 2
        return (
            ForwardItem(item.shard, item.stream, item.operations[:middle]),
            ForwardItem(item.shard, item.stream, item.operations[middle:]),
        )
    if isinstance(item, AnswerItem):
        deltas = item.deltas
        replies = item.replies
        if deltas and replies:
            return AnswerItem(item.stream, deltas, []), AnswerItem(item.stream, [], replies)
        if len(deltas) > 1 or len(replies) > 1:
            deltas_middle = len(deltas) // 2
            replies_middle = len(replies) // 2
            return (
                AnswerItem(item.stream, deltas[:deltas_middle], replies[:replies_middle]),
                AnswerItem(item.stream, deltas[deltas_middle:], replies[replies_middle:]),
            )
    return None


def pack_bulk(items: list[BulkLaneItem]) -> list[bytes]:
    """One frame, or several in order when it would be larger than FRAME_BYTES_SPLIT."""
    frame = _encoder.encode(items)
    if len(frame) <= FRAME_BYTES_SPLIT or len(items) == 1:
        return [frame]
    middle = len(items) // 2
    return pack_bulk(items[:middle]) + pack_bulk(items[middle:])
