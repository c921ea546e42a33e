"""The HTTP/2 connections of one client. The sessions of all its users share them.

All users on a connection share one stream. Gateways of release 0.2 do not take that, and there each user has a stream. Either
way a connection carries a limited number of users, so thousands of them have several, to one gateway after the other.

A connection that has failed takes no new streams, because gRPC would pause before it tries again, and that takes longer than a
failover. It ends with its last stream.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Final

from cluster.client.channel import open_channel
from cluster.client.credentials import Credentials, Metadata
from cluster.client.user_calls import SharedStream, UserCall
from cluster.http2.client import Http2Channel
from cluster.http2.client_call import StreamCall
from cluster.v1 import documents_pb2 as wire

SESSION_METHOD: Final = "/cluster.v1.DocumentService/Session"
STREAMS_MAX: Final = 960
"""Gateways serve 1,024 streams of a connection, and as many users of a stream. The others are for single calls."""
SessionCall = StreamCall | UserCall
"""What carries a session: a stream of its own, or a part of one."""


class Line:
    """One connection to a gateway. It opens with its first stream.

    streams: those that last, and users who share one.
    serves: whether a session was opened over it. failed: whether it takes no new streams.
    """

    __slots__ = ("_answered", "_is_asked", "_shared", "_takes_users", "address", "channel", "failed", "serves", "streams")

    def __init__(self, address: str, channel: Http2Channel) -> None:
        self.address = address
        self.channel = channel
        self.streams = 0
        self.serves = False
        self.failed = False
        self._is_asked = False
        self._answered = asyncio.Event()
        """Whether the first stream has opened, or failed."""
        self._takes_users: bool | None = None
        """Whether users may share a stream, if that is known."""
        self._shared: SharedStream | None = None

    def call(self, metadata: Metadata) -> SessionCall:
        """A stream for a session."""
        self._is_asked = True
        return self.channel.stream(
            SESSION_METHOD, wire.SessionRequest.SerializeToString, wire.SessionResponse.FromString, metadata
        )

    async def call_of_user(self, metadata: Metadata) -> SessionCall:
        """The same for the session of a user, which may be a part of a stream. The first stream says whether it can be."""
        if self._is_asked:
            await self._answered.wait()
        if not self._takes_users:
            return self.call(metadata)
        if self._shared is None or self._shared.is_over:
            self._shared = SharedStream(self.channel, self._refuse_users)
        return self._shared.join(metadata)

    def opened(self, opened: wire.Opened) -> None:
        """A session was opened."""
        self.serves = True
        if self._takes_users is None:
            self._takes_users = opened.takes_users
        self._answered.set()

    def _refuse_users(self) -> None:
        self._takes_users = False

    def left(self) -> None:
        """A session has ended, or was not opened."""
        self.streams -= 1
        self._answered.set()


class Lines:
    """The connections of one client. credentials: those that decide whom a connection trusts."""

    def __init__(self, credentials: Credentials) -> None:
        self._credentials = credentials
        self._lines: list[Line] = []
        self.cluster = ""
        """The id of the cluster, as far as it is known."""

    def take(self, address: str, beside: Line | None = None) -> Line:
        """A connection to this gateway for one more stream, and not that `beside`. `leave` has to be called for it.

        Raises Unavailable.
        """
        for line in self._lines:
            if line.address == address and line.streams < STREAMS_MAX and not line.failed and line is not beside:
                break
        else:
            line = Line(address, open_channel(address, self._credentials))
            self._lines.append(line)
        line.streams += 1
        return line

    async def leave(self, line: Line) -> None:
        """A stream has ended. A connection without streams is closed, with the calls that are under way."""
        line.left()
        if not line.streams:
            self._lines.remove(line)
            await line.channel.close()

    @property
    def with_room(self) -> list[str]:
        """Where sessions are open now, and further ones fit."""
        return [line.address for line in self.serving if line.streams < STREAMS_MAX]

    def emptiest(self, addresses: list[str]) -> str:
        """The gateway with the fewest streams of this client."""
        streams: Counter[str] = Counter()
        for line in self._lines:
            streams[line.address] += line.streams
        return min(addresses, key=streams.__getitem__)

    @property
    def serving(self) -> list[Line]:
        """Those over which sessions are open now."""
        return [line for line in self._lines if line.serves and not line.failed]
