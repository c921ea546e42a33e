"""The messages with which a node keeps the queue of a link short (`cluster.node.core.peers.send_queues`)."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

PIECES_PROTOCOL_VERSION: Final = 9


class PieceItem(Struct, frozen=True, array_like=True, tag=96):
    """A piece of a large frame. The frames of unrelated work may pass between two pieces.

    frame: the sender's number for the large frame.
    offset, size: where the piece begins, and the size of the whole frame. Both are after compression.
    """

    frame: int
    offset: int
    size: int
    is_compressed: bool
    data: bytes


class MarkItem(Struct, frozen=True, array_like=True, tag=97):
    """A request to acknowledge what came before it. sent: the number of bytes that the sender has sent so far."""

    sent: int


class MarkReply(Struct, frozen=True, array_like=True, tag=98):
    """The acknowledgement of a `MarkItem`. It waits for neither a queue nor the disk."""

    sent: int


FlowControlItem = PieceItem | MarkItem | MarkReply
