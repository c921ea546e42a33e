"""What shards ask each other about the items that documents send: read operations of documents, which no client can make.

HEARD_CHANNEL: the sender of an item asks its target what that remembers. The answer is a Memory. WAITS_CHANNEL: whether an item
of the document still waits. The payload is a Question, the answer a JSON bool.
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
"""The epoch of a target, and how often it has forgotten senders."""


class Standing(enum.IntEnum):
    """Whether a target exists."""

    NEVER = 0
    ALIVE = 1
    DELETED = 2


class Memory(Struct, frozen=True, array_like=True):
    """What a target says to a sender. item, code, answer: the last item that it remembers of the sender, and what came of it;
    item is None if there is none. Then `answer` may say why there is no target.
    """

    standing: Standing
    fence: Fence
    item: ItemId | None = None
    code: int = 0
    answer: bytes = b""


class Question(Struct, frozen=True, array_like=True):
    """Whether this item of the document still waits."""

    item: ItemId


encode = msgspec.msgpack.Encoder().encode
decode_memory = msgspec.msgpack.Decoder(Memory).decode
decode_question = of_msgpack(Question, InvalidRequest, "that asks for no item")
