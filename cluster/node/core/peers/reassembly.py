"""Joins the pieces of the large frames that peers have cut (`cluster.node.core.peers.backlog`)."""

from __future__ import annotations

from typing import Final

from cluster.errors import InvalidRequest
from cluster.ids import NodeId
from cluster.node.core.peers.compression import decompress
from cluster.node.core.peers.lanes import FRAME_BYTES_MAX
from cluster.shard.messages.pieces import PieceItem

HELD_BYTES_MAX: Final = 2 * FRAME_BYTES_MAX
"""The limit on one peer's incomplete frames. It exceeds a full backlog plus the largest frame."""
PIECE_BYTES_MIN: Final = 1024
"""Only the last piece may be smaller, which bounds the number of incomplete frames. The smallest window has larger pieces."""


class Reassembly:
    """The incomplete frames of all peers.

    complete: the frame that the latest piece has completed. The caller takes it before it handles another frame.
    """

    def __init__(self) -> None:
        self.complete = b""
        self._partial: dict[NodeId, dict[int, bytearray]] = {}
        self._held_bytes: dict[NodeId, int] = {}

    def on_piece(self, node: NodeId, item: PieceItem, now_ms: float) -> None:
        """Add a piece. Raises InvalidRequest."""
        partial = self._partial.setdefault(node, {})
        data = partial.pop(item.frame, bytearray())
        held_bytes = self._held_bytes[node] = self._held_bytes.get(node, 0) - len(data)
        if item.offset != len(data):
            return  # a broken connection has lost a piece, and the peer's reset follows
        data += item.data
        if not len(data) <= item.size <= FRAME_BYTES_MAX or held_bytes + len(data) > HELD_BYTES_MAX:
            raise InvalidRequest("a piece of a frame is out of bounds")

        if len(data) < item.size:
            if len(item.data) < PIECE_BYTES_MIN:
                raise InvalidRequest("a piece of a frame is too small")
            partial[item.frame] = data
            self._held_bytes[node] += len(data)
            return
        if self.complete:
            raise InvalidRequest("each piece must have a frame of its own")
        frame = decompress(bytes(data)) if item.is_compressed else bytes(data)
        if frame is None:
            raise InvalidRequest("cannot decompress a frame")
        self.complete = frame

    def forget(self, node: NodeId) -> None:
        """Drop the pieces of a peer that will not send the rest."""
        self._partial.pop(node, None)
        self._held_bytes.pop(node, None)
