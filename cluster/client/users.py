"""The other users for whom a client acts. Each has a session of its own, with all that it promises, over shared connections.

A web application has many users, and each does something now and then. So a session has a stream only while its user needs one,
and for a moment longer. Between two streams it keeps its numbers and positions. It is forgotten when nobody keeps the client of
that user any more; then the next one begins anew.

An error that belongs to one user ends the session of that user alone.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final
from weakref import WeakValueDictionary

from cluster.client.connection import Connection
from cluster.client.credentials import Credentials, Metadata, Token
from cluster.client.lines import Line, SessionCall
from cluster.errors import LeaderOutOfReach, Unavailable
from cluster.http2.client import Http2Channel

IDLE_S: Final = 30.0
"""A stream ends when its user has done nothing for so long, at the latest after twice this time."""


class UserConnection(Connection):
    """The session of one user. It opens a stream when it is used. awake: has all that have a stream or want one."""

    def __init__(self, awake: set[UserConnection], *given: Any) -> None:
        super().__init__(*given)
        self._awake = awake
        self._called = False
        """Whether somebody waits for the stream itself, and not for an answer."""
        self._uses = 0
        self._next_look: asyncio.TimerHandle | None = None
        """When to find out whether the stream is still used."""

    def channel(self) -> Http2Channel | None:
        """See `Connection.channel`. A user needs no stream for single calls: any connection of the client will do."""
        own = super().channel()
        if own is not None:
            return own
        for line in self.lines.serving:
            return line.channel
        self._wake()
        return None

    def further_line(self) -> Line | None:
        """See `Connection.further_line`."""
        line = super().further_line()
        if line is None:
            self._wake()
        return line

    def go_on_elsewhere(self, refusal: LeaderOutOfReach) -> None:
        """See `Connection.go_on_elsewhere`. From then on, single calls go over the stream's own connection."""
        super().go_on_elsewhere(refusal)
        self._wake()

    async def _call_over(self, line: Line, metadata: Metadata) -> SessionCall:
        return await line.call_of_user(metadata)

    def _used(self) -> None:
        self._uses += 1
        if self._serving is None and self._is_needed():
            self._awake.add(self)
            self._begin()

    def _wake(self) -> None:
        """Open a stream, although there is nothing to send."""
        self._called = self._call is None
        self._used()

    def _is_needed(self) -> bool:
        return not self._closed and self._over is None and (self._called or self._is_busy)

    @property
    def _is_busy(self) -> bool:
        """Whether somebody waits for an answer, or for news."""
        return bool(self._futures or self._watches or self._session.queued or self.on_end)

    @property
    def _refusals_max(self) -> int:
        return 1  # the client itself is served there

    def _on_open(self) -> None:
        super()._on_open()
        self._called = False
        self._look(-1)

    def _look(self, uses: int) -> None:
        """End the stream if it was not used since the last look."""
        if self._next_look is not None:
            self._next_look.cancel()
            self._next_look = None
        if self._is_busy or self._uses != uses:
            self._next_look = self._loop.call_later(IDLE_S, self._look, self._uses)
        elif self._serving is not None:
            self._serving.cancel()

    def _served(self, serving: asyncio.Task[None]) -> None:
        super()._served(serving)
        if self._next_look is not None:
            self._next_look.cancel()
            self._next_look = None
        if self._is_needed():
            self._begin()  # it was used while its stream ended
        else:
            self._stop_timer()
            self._awake.discard(self)


class Users:
    """The users of one client. make: makes the session of a user with these credentials, and gives it the set of all awake."""

    def __init__(self, credentials: Credentials, make: Callable[[set[UserConnection], Credentials], UserConnection]) -> None:
        self._credentials = credentials
        self._make = make
        self._known: WeakValueDictionary[tuple[str, Token | None], UserConnection] = WeakValueDictionary()
        """By what proves who they are. What a token says about itself proves nothing."""
        self._awake: set[UserConnection] = set()
        self._closed = False

    def session_of(self, principal: str, token: Token | None) -> UserConnection:
        """The session of a user. Raises ContextInvalid, or Unavailable when the client was closed."""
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
            for user in users:  # some may not have begun to stop
                user.stop_nowait()
            raise
