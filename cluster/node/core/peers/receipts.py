"""Receipts, with which a node acknowledges the data that has arrived on each connection from a peer.

TCP's acknowledgements prove nothing, because a proxy sends them too. Raft's come too late, because they wait for a whole
message and for the disk. A receipt counts what the receiving process has read from its sockets.
"""

from __future__ import annotations

from typing import Final, Protocol

from msgspec import Struct

from cluster.ids import NodeId


class Count(Struct, frozen=True, array_like=True):
    """What one end of a connection has sent or received since the handshake.

    connection: the number that the sender gave the connection, or 0 if there is none.
    frames: the complete frames.
    size: the bytes, including those of an incomplete frame. Only the receiver counts them.
    """

    connection: int = 0
    frames: int = 0
    size: int = 0


Counts = tuple[Count, Count, Count]
"""The counts of the connections in one direction, indexed by `Lane`."""

UNCONNECTED: Final = Count()
NO_COUNTS: Final[Counts] = (UNCONNECTED, UNCONNECTED, UNCONNECTED)


class Receipt(Struct, frozen=True, array_like=True):
    """The part of a heartbeat that acknowledges data.

    received: what the heartbeat's sender has received from the heartbeat's receiver.
    blocked: whether the sender has found that its own data does not reach the receiver. None while it tests that, in
    which case its earlier verdict stands.
    """

    received: Counts
    blocked: bool | None


class Connections(Protocol):
    """The node core's access to the transport's connections. No method blocks or calls back into the core."""

    def count_sent(self, node: NodeId) -> Counts:
        """Return what the current connections to a peer have accepted for sending."""
        ...

    def count_received(self, node: NodeId) -> Counts:
        """Return what has arrived on the current connections from a peer."""
        ...

    def probe(self, node: NodeId) -> None:
        """Open a spare connection to a peer, unless a probe is in progress. The other connections are not affected."""
        ...

    def has_answered(self, node: NodeId) -> bool:
        """Return whether the peer's process has answered the latest probe."""
        ...

    def redial(self, node: NodeId) -> None:
        """Replace all connections to a peer. The transport reports that as a disconnect and a connect."""
        ...
