"""Lets a gRPC session outlive its stream, so that documents see no disconnect when a proxy limits a request's size or duration.

Invariants
- Only the caller that opened a session can resume it, and at most one stream serves it at a time.
- A session without a stream ends after the grace period. Until then it counts toward its principal's limit of streams.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from cluster.errors import Unavailable
from cluster.router.auth.identity import Caller
from cluster.router.sessions.session import Session
from cluster.v1 import documents_pb2 as wire

_Name = tuple[Caller, bytes]


class ResumableSessions:
    """The registry of a gateway's gRPC sessions whose clients have set `Open.resumes`."""

    def __init__(self, grace_ms: int) -> None:
        self._grace_s = grace_ms / 1000
        self._sessions: dict[_Name, tuple[Session, Callable[[], None]]] = {}
        self._names: dict[Session, _Name] = {}
        self._expiries: dict[Session, asyncio.TimerHandle] = {}

    def keep(self, caller: Caller, request: wire.Open, session: Session, detach: Callable[[], None]) -> None:
        """Make an open session resumable. `detach` makes its current stream stop using it immediately."""
        name = (caller, request.session)
        if session in self._names or name in self._sessions:
            return
        self._sessions[name] = (session, detach)
        self._names[session] = name
        if session.left:
            asyncio.get_running_loop().call_later(self._grace_s, session.end_left, session.left)

    def resume(self, caller: Caller, request: wire.Open) -> Session | None:
        """Take a session over from its previous stream, which may not be known to be lost yet. None if there is no session."""
        kept = self._sessions.get((caller, request.session)) if request.resumes else None
        if kept is None:
            return None
        session, detach = kept
        if session not in self._expiries:
            detach()
        self._forget(session)
        return session

    def release(self, session: Session, *, is_lost: bool) -> None:
        """End a session whose stream is over. If the stream was lost, resumable watches stay open for the grace period."""
        if is_lost and session in self._names and session.watched:
            session.handle_disconnect()
            self._expiries[session] = asyncio.get_running_loop().call_later(self._grace_s, self._end, session)
        else:
            self._end(session)

    def close(self) -> None:
        """End the sessions that are waiting for their clients."""
        for session in list(self._expiries):
            self._end(session)
        self._sessions.clear()
        self._names.clear()

    def _end(self, session: Session) -> None:
        self._forget(session)
        session.close()

    def _forget(self, session: Session) -> None:
        if (name := self._names.pop(session, None)) is not None:
            del self._sessions[name]
        if (expiry := self._expiries.pop(session, None)) is not None:
            expiry.cancel()


def superseded_error() -> Unavailable:
    """The error for a stream whose session has been taken over."""
    return Unavailable("this session was resumed on another stream")
