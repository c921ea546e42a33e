"""Encoding and decoding of frames. A frame carries the messages of one turn for one peer.

A frame is a msgpack list of tagged arrays. Decoding checks types, and raises InvalidRequest for an invalid frame.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from cluster.errors import InvalidRequest, TooLarge
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Operation, Reply
from cluster.node.core.peers.lanes import FRAME_BYTES_MAX
from cluster.node.core.peers.liveness import LivenessMessage
from cluster.shard.messages.ready import AnswerItem, BulkLaneItem, ForwardItem, RaftLaneItem
from cluster.shard.model.decoders import of_msgpack

FRAME_BYTES_SPLIT = 16 * 1024 * 1024
"""Larger frames are split, because transports limit the frame size and one turn can produce many large views for a peer."""
BULK_BYTES_SPLIT = 128 * 1024
"""A bulk frame ends once it has this size. Chunks then arrive one by one, and show their receiver that a thin link works."""


class UnreadableFrames(NamedTuple):
    """Statistics on the frames from one peer that could not be decoded.

    total: the number of such frames.
    last_ms: when the latest one arrived.
    why: its decoding error.
    """

    total: int
    last_ms: float
    why: str


_encoder = msgspec.msgpack.Encoder()
unpack_liveness = of_msgpack(list[LivenessMessage], InvalidRequest, "cannot decode a liveness frame")
unpack_raft = of_msgpack(list[RaftLaneItem], InvalidRequest, "cannot decode a Raft frame")
unpack_bulk = of_msgpack(list[BulkLaneItem], InvalidRequest, "cannot decode a bulk frame")


def pack_liveness(messages: list[LivenessMessage]) -> bytes:
    return _encoder.encode(messages)


def pack_raft(items: list[RaftLaneItem]) -> list[bytes]:
    """Encode `items` as one frame, or as several ordered frames if it would exceed FRAME_BYTES_SPLIT."""
    frame = _encoder.encode(items)
    if len(frame) <= FRAME_BYTES_SPLIT:
        return [frame]
    if len(items) > 1:
        middle = len(items) // 2
        return pack_raft(items[:middle]) + pack_raft(items[middle:])
    if (halves := _halves(items[0])) is not None:
        return pack_raft([halves[0]]) + pack_raft([halves[1]])
    if len(frame) > FRAME_BYTES_MAX and isinstance(items[0], AnswerItem):
        return [_encoder.encode([_too_large(items[0], len(frame))])]
    return [frame]


def _too_large(item: AnswerItem, size: int) -> AnswerItem:
    """Replace a response that fits no frame with a final error. A dropped frame would be requested again without end."""
    message = f"the response has {size} bytes, but nodes exchange at most {FRAME_BYTES_MAX}; request less data"
    failure = failure_of(TooLarge(message, limit="answer_bytes_max"))
    deltas = [Delta(delta.watch, 0, -1, delta.epoch, delta.index, failure=failure) for delta in item.deltas]
    return AnswerItem(item.stream, deltas, [Reply(reply.id, failure=failure) for reply in item.replies])


def _halves(item: RaftLaneItem) -> tuple[RaftLaneItem, RaftLaneItem] | None:
    """Split an item into two ordered halves. Returns None for an indivisible item."""
    if isinstance(item, ForwardItem) and len(item.operations) > 1:
        middle = len(item.operations) // 2
        return part_of(item, item.operations[:middle]), part_of(item, item.operations[middle:])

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


def part_of(item: ForwardItem, operations: list[Operation]) -> ForwardItem:
    """Return an item with only these of its operations."""
    ids = {operation.id for operation in operations}
    return ForwardItem(item.shard, item.stream, operations, [trace for trace in item.traces if trace[0] in ids])


def pack_bulk(items: list[BulkLaneItem]) -> list[bytes]:
    """Encode `items` as one frame, or as several ordered frames if they reach BULK_BYTES_SPLIT."""
    if len(items) == 1:
        return [_encoder.encode(items)]
    groups: list[list[msgspec.Raw]] = [[]]
    size = 0
    for item in items:
        if size >= BULK_BYTES_SPLIT:
            groups.append([])
            size = 0
        encoded = _encoder.encode(item)
        groups[-1].append(msgspec.Raw(encoded))
        size += len(encoded)
    return [_encoder.encode(group) for group in groups]
