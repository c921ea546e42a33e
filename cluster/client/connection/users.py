"""Sessions for the other users that a client acts as. Each user has a full session, but connections are shared.

A web application has many users who are mostly idle, so a session holds a stream only while it is in use and briefly
afterwards. Between streams, it keeps its sequence numbers and positions. It is discarded once no client for that user is
referenced, and the next client starts a new session.

An error that is specific to one user ends only that user's session.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final
from weakref import WeakValueDictionary

from cluster.client.connection.driver import Connection
from cluster.client.connection.pool import PooledConnection, SessionCall
from cluster.client.credentials import Credentials, Metadata, Token
from cluster.errors import LeaderOutOfReach, Unavailable
from cluster.foundation.http2.client.channel import Http2Channel

IDLE_S: Final = 30.0
"""The interval between idle checks. A stream is closed after it has been idle for one to two intervals."""


class UserConnection(Connection):
    """The session of one user, which opens a stream on demand and closes it when idle.

    awake: the shared set of sessions that have a stream or are opening one.
    """

    def __init__(self, awake: set[UserConnection], *given: Any) -> None:
        super().__init__(*given)
        self._awake = awake
        self._called = False
        """Whether a caller is waiting for the stream itself rather than for a response."""
        self._uses = 0
        self._next_look: asyncio.TimerHandle | None = None
        """The timer for the next idle check."""

    def channel(self) -> Http2Channel | None:
        """See `Connection.channel`. Unary calls need no stream, so they can use any of the client's connections."""
        own = super().channel()
        if own is not None:
            return own
        for line in self.lines.serving:
            return line.channel
        self._wake()
        return None

    def further_line(self) -> PooledConnection | None:
        """See `Connection.further_line`."""
        line = super().further_line()
        if line is None:
            self._wake()
        return line

    def go_on_elsewhere(self, refusal: LeaderOutOfReach) -> None:
        """See `Connection.go_on_elsewhere`. Afterwards, unary calls use the connection of this user's own stream."""
        super().go_on_elsewhere(refusal)
        self._wake()

    async def _call_over(self, line: PooledConnection, metadata: Metadata) -> SessionCall:
        return await line.call_of_user(metadata)

    def _note_use(self) -> None:
        self._uses += 1
        if self._serving is None and self._is_needed():
            self._awake.add(self)
            self._begin()

    def _wake(self) -> None:
        """Open a stream even though there is nothing to send."""
        self._called = self._call is None
        self._note_use()

    def _is_needed(self) -> bool:
        return not self._closed and self._over is None and (self._called or self._is_busy)

    @property
    def _is_busy(self) -> bool:
        """Whether the session has pending operations, watches or other streams."""
        return bool(self._futures or self._watches or self._session.queued or self.on_end)

    @property
    def _refusals_max(self) -> int:
        return 1  # the gateway already serves the parent client, so the rejection is specific to this user

    def _on_open(self) -> None:
        super()._on_open()
        self._called = False
        self._look(-1)

    def _look(self, uses: int) -> None:
        """Close the stream if it has not been used since the previous check."""
        if self._next_look is not None:
            self._next_look.cancel()
            self._next_look = None
        if self._is_busy or self._uses != uses:
            self._next_look = self._loop.call_later(IDLE_S, self._look, self._uses)
        elif self._serving is not None:
            self._serving.cancel()

    def _on_serving_done(self, serving: asyncio.Task[None]) -> None:
        super()._on_serving_done(serving)
        if self._next_look is not None:
            self._next_look.cancel()
            self._next_look = None
        if self._is_needed():
            self._begin()  # the session was used while its stream was closing
        else:
            self._stop_timer()
            self._awake.discard(self)


class UserSessions:
    """A registry of the sessions of the users that one client acts as.

    make: creates a user's session, given the shared set of active sessions and the user's credentials.
    """

    def __init__(self, credentials: Credentials, make: Callable[[set[UserConnection], Credentials], UserConnection]) -> None:
        self._credentials = credentials
        self._make = make
        self._known: WeakValueDictionary[tuple[str, Token | None], UserConnection] = WeakValueDictionary()
        """Sessions keyed by their credentials, because the unverified claims in a token cannot identify a user."""
        self._awake: set[UserConnection] = set()
        self._closed = False

    def session_of(self, principal: str, token: Token | None) -> UserConnection:
        """Return a user's session, creating it if necessary. Raises ContextInvalid, or Unavailable if the client is closed."""
        if self._closed:
            raise Unavailable("the client was closed")
        user = self._known.get((principal, token))
        if user is None or user.is_over:
            user = self._known[principal, token] = self._make(self._awake, self._credentials.of_user(principal, token))
        return user

    async def stop(self) -> None:
        """End all sessions."""
        self._closed = True
        users = {*self._known.values(), *self._awake}
        try:
            await asyncio.gather(*(user.stop() for user in users))
        except asyncio.CancelledError:
            for user in users:  # some may not have started to stop
                user.stop_nowait()
            raise
