"""A client's pool of HTTP/2 connections, shared by the sessions of all its users.

The users on a connection are multiplexed over one stream. A connection carries a limited number of users, so a client with
thousands opens several, spread across gateways.

A failed connection accepts no new streams, because gRPC's reconnect backoff would take longer than a failover. It is closed
when its last stream ends.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Final

from cluster.client.connection.channel import open_channel
from cluster.client.connection.multiplexing import SharedStream, UserCall
from cluster.client.connection.slow_start import SlowStart
from cluster.client.credentials import Credentials, Metadata
from cluster.foundation.http2.client.call import StreamCall
from cluster.foundation.http2.client.channel import Http2Channel
from cluster.v1 import documents_pb2 as wire

SESSION_METHOD: Final = "/cluster.v1.DocumentService/Session"
STREAMS_MAX: Final = 960
"""Gateways allow 1,024 streams per connection, and as many users per stream. The remainder is reserved for unary calls."""
SessionCall = StreamCall | UserCall
"""The transport of a session: a dedicated stream, or a share of a multiplexed one."""


def stream_of(call: SessionCall) -> StreamCall:
    """Return the gRPC call that carries a session."""
    return call.shared.call if isinstance(call, UserCall) else call


def pacer_for(call: SessionCall) -> SlowStart:
    """Return the pacer for a session that has just opened."""
    return call.shared.pacer if isinstance(call, UserCall) else SlowStart()


class PooledConnection:
    """A pooled HTTP/2 connection to a gateway, which connects when its first stream starts.

    streams: the number of long-lived streams on the connection, plus the number of users that are multiplexed on shared
    streams.
    serves: whether a session has been opened on the connection.
    failed: whether the connection has failed, and therefore accepts no new streams.
    """

    __slots__ = ("_answered", "_is_asked", "_shared", "address", "channel", "failed", "serves", "streams")

    def __init__(self, address: str, channel: Http2Channel) -> None:
        self.address = address
        self.channel = channel
        self.streams = 0
        self.serves = False
        self.failed = False
        self._is_asked = False
        self._answered = asyncio.Event()
        """Set once the first stream has opened or failed."""
        self._shared: SharedStream | None = None

    def call(self, metadata: Metadata) -> SessionCall:
        """Start a dedicated stream for a session."""
        self._is_asked = True
        return self.channel.stream(
            SESSION_METHOD, wire.SessionRequest.SerializeToString, wire.SessionResponse.FromString, metadata
        )

    async def call_of_user(self, metadata: Metadata) -> SessionCall:
        """Start a user's session, multiplexed unless no session has been opened on the connection yet."""
        if self._is_asked:
            await self._answered.wait()
        if not self.serves:
            return self.call(metadata)
        if self._shared is None or self._shared.is_over:
            self._shared = SharedStream(self.channel)
        return self._shared.join(metadata)

    def note_opened(self) -> None:
        """Record that the gateway has accepted a session."""
        self.serves = True
        self._answered.set()

    def note_ended(self) -> None:
        """Record that a session has ended or failed to open."""
        self.streams -= 1
        self._answered.set()


class ConnectionPool:
    """A client's pool of HTTP/2 connections to gateways.

    credentials: the source of the TLS configuration for new connections.
    """

    def __init__(self, credentials: Credentials) -> None:
        self._credentials = credentials
        self._lines: list[PooledConnection] = []
        self.cluster = ""
        """The cluster ID; empty until known."""

    def take(self, address: str, beside: PooledConnection | None = None) -> PooledConnection:
        """Acquire a connection to a gateway for one more stream, excluding the connection `beside`. Release it with `leave`.

        Raises Unavailable.
        """
        for line in self._lines:
            if line.address == address and line.streams < STREAMS_MAX and not line.failed and line is not beside:
                break
        else:
            line = PooledConnection(address, open_channel(address, self._credentials))
            self._lines.append(line)
        line.streams += 1
        return line

    async def leave(self, line: PooledConnection) -> None:
        """Release a connection. When its last stream ends, the connection is closed and its in-flight calls fail."""
        line.note_ended()
        if not line.streams:
            self._lines.remove(line)
            await line.channel.close()

    @property
    def with_capacity(self) -> list[str]:
        """The addresses of the working connections that have capacity for more sessions."""
        return [line.address for line in self.serving if line.streams < STREAMS_MAX]

    def emptiest(self, addresses: list[str]) -> str:
        """Return the address to which this client has the fewest streams."""
        streams: Counter[str] = Counter()
        for line in self._lines:
            streams[line.address] += line.streams
        return min(addresses, key=streams.__getitem__)

    @property
    def serving(self) -> list[PooledConnection]:
        """The working connections that carry sessions."""
        return [line for line in self._lines if line.serves and not line.failed]
