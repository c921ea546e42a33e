"""Queries between shards about the messages that documents send each other. They are read operations that clients cannot issue.

HEARD_CHANNEL: a sender queries the target's deduplication table. The response is a `DedupState`.
WAITS_CHANNEL: asks whether a document's outgoing message is still pending. The payload is a `PendingQuery`, and the response is
a JSON boolean.
"""

from __future__ import annotations

import enum
from typing import Final

import msgspec
from msgspec import Struct

from cluster.documents.runtime import ItemId
from cluster.errors import InvalidRequest
from cluster.shard.model.decoders import of_msgpack

HEARD_CHANNEL: Final = "-heard"
WAITS_CHANNEL: Final = "-waits"
ITEM_CHANNELS: Final = frozenset((HEARD_CHANNEL, WAITS_CHANNEL))

Fence = tuple[int, int]
"""A fencing token: the target's epoch, and how many times it has evicted senders from its deduplication table."""


class TargetStatus(enum.IntEnum):
    """Whether the target document of a message exists, was deleted or was never created."""

    NEVER = 0
    ALIVE = 1
    DELETED = 2


class DedupState(Struct, frozen=True, array_like=True):
    """A target document's deduplication state for one sending document.

    item: the ID of the last message that the target has recorded from the sender, or None if there is none.
    code, answer: the outcome of that message. If `item` is None, `answer` may explain why the target does not exist.
    """

    standing: TargetStatus
    fence: Fence
    item: ItemId | None = None
    code: int = 0
    answer: bytes = b""


class PendingQuery(Struct, frozen=True, array_like=True):
    """A query whether one of a document's outgoing messages is still pending."""

    item: ItemId


encode = msgspec.msgpack.Encoder().encode
decode_memory = msgspec.msgpack.Decoder(DedupState).decode
decode_question = of_msgpack(PendingQuery, InvalidRequest, "invalid query about an outgoing message")
