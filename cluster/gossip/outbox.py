"""Packet assembly for the messages that a step sends, with queued updates piggybacked on each datagram."""

from __future__ import annotations

from typing import Final

from cluster.gossip.broadcast import BroadcastQueue
from cluster.gossip.config import PACKET_BYTES_MAX
from cluster.gossip.effects import Effects, Endpoint, StreamReply, StreamRequest
from cluster.gossip.messages import STREAM_BYTES_MAX, Message, encode_message, encode_packet, packet_overhead
from cluster.ids import NodeId

REQUESTS_MAX: Final = 64
"""The maximum number of outstanding stream requests."""


class Outbox:
    """A builder for this node's outgoing gossip packets, which adds them to the output of the current `Gossip.step`.

    Invariant: no datagram exceeds PACKET_BYTES_MAX, and no stream frame exceeds STREAM_BYTES_MAX.
    """

    __slots__ = (
        "_broadcasts",
        "_cluster",
        "_generation",
        "_last_request",
        "_node",
        "_room",
        "effects",
        "requests",
        "transmits_max",
    )

    def __init__(self, cluster: bytes, node: NodeId, generation: int, broadcasts: BroadcastQueue) -> None:
        self.effects = Effects()
        self.requests: dict[int, Endpoint] = {}
        """The target of each outstanding stream request."""
        self.transmits_max = 1
        self._cluster = cluster
        self._node = node
        self._generation = generation
        self._broadcasts = broadcasts
        self._room = PACKET_BYTES_MAX - packet_overhead(node)
        self._last_request = 0

    def reserve(self, size: int) -> None:
        """Reserve this many bytes of each datagram."""
        self._room -= size

    def begin(self) -> Effects:
        self.effects = Effects()
        return self.effects

    def send(self, target: Endpoint, *messages: Message) -> None:
        """Send a datagram with these messages and as many queued updates as fit."""
        encoded = [encode_message(message) for message in messages]
        room = self._room - sum(map(len, encoded))
        assert room >= 0, "the messages must fit in one packet"
        encoded += self._broadcasts.take(room, self.transmits_max)
        if encoded:
            self.effects.datagrams.append((target, self._packet(encoded)))

    def request(self, target: Endpoint, message: Message) -> int:
        """Send a request over a stream. Returns its ID, or 0 if too many are outstanding or the message is too large."""
        data = self._packet([encode_message(message)])
        if len(self.requests) >= REQUESTS_MAX or len(data) > STREAM_BYTES_MAX:
            return 0
        self._last_request += 1
        self.requests[self._last_request] = target
        self.effects.requests.append(StreamRequest(self._last_request, target, data))
        return self._last_request

    def reply(self, stream: int, *messages: Message) -> None:
        """Respond to a stream request with one packet."""
        data = self._packet([encode_message(message) for message in messages])
        self.effects.replies.append(StreamReply(stream, data if len(data) <= STREAM_BYTES_MAX else b""))

    def ask_data_path(self, node: NodeId) -> None:
        self.effects.data_paths.append(node)

    def hang_up(self, stream: int) -> None:
        self.effects.replies.append(StreamReply(stream, b""))

    def _packet(self, encoded: list[bytes]) -> bytes:
        return encode_packet(self._cluster, self._node, self._generation, encoded)
