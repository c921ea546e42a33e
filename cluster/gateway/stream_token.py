"""The token behind an open stream. Its client renews it inside the stream, and without a valid one the stream ends.

Invariant: a stream belongs to one caller, whoever's tokens come later.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.errors import PASSING_WITH_SOURCE, ClusterError, TokenExpired, Unauthenticated, Unavailable
from cluster.gateway.identity import Caller
from cluster.gateway.token_identity import TokenIdentity

if TYPE_CHECKING:
    from cluster.gateway.calls import Identity
    from cluster.gateway.token_identity import Metadata, Proof

Lost = Callable[[ClusterError], None]
"""Ends a stream with an error."""

AHEAD_MS: Final = 1_000
"""Up to here clients are told the exact end of their token. By that, streams of one client see that they have the same."""


def proven(identity: Identity, peer: str, metadata: Metadata, lost: Lost) -> tuple[Caller, StreamToken | None]:
    """Who opens a session. In a secure cluster the session ends with the proof. Raises what `Identity.authenticate` raises."""
    if not isinstance(identity, TokenIdentity):
        return identity.authenticate(peer, metadata), None
    proof = StreamToken(identity, peer, metadata, lost)
    return proof.caller, proof


class StreamToken:
    """lost: called once, when the proof does not count any more. Raises what `TokenIdentity.authenticate` raises."""

    def __init__(self, identity: TokenIdentity, peer: str, metadata: Metadata, lost: Lost) -> None:
        self._identity = identity
        self._peer = peer
        self._lost = lost
        self._timer: asyncio.TimerHandle | None = None
        self._proof: Proof
        self.caller = self._take(metadata)
        identity.streams.add(self)

    def _take(self, metadata: Metadata) -> Caller:
        caller, self._proof = self._identity.examine(self._peer, metadata)
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(self._identity.seconds_left(self._proof.token), self._expired)
        return caller

    def expires_ms(self, told_ms: int) -> int:
        """When the client needs a newer token. told_ms: the time that it is told, by which it reckons what is left. That stays
        ahead of the clocks if one of them ever was.
        """
        ahead_ms = told_ms - self._identity.now_ms()
        return self._proof.token.expires_s * 1000 + (ahead_ms if ahead_ms > AHEAD_MS else 0)

    def renew(self, token: str) -> None:
        """Go on with a newer token of the same caller. Raises Unauthenticated; the stream has to end then.

        If the token only does not count yet, the old one does, and before it expires the client sends another one.
        """
        user = self._proof.user
        try:
            caller = self._take([("authorization", f"Bearer {token}"), *([("moot-principal", user)] if user else [])])
        except Unavailable:
            return  # nobody knows its key yet
        except Unauthenticated as error:
            if error.details.get("cause") in PASSING_WITH_SOURCE:
                return
            raise
        if caller != self.caller:
            why = f"the new token is not one of {self.caller.principal}, or for other spaces"
            raise Unauthenticated(why, cause="principal")

    def judge(self) -> None:
        """End the stream if the cluster has decided that its token does not count any more."""
        try:
            if self._identity.judge(self._proof) != self.caller:
                self._end(Unavailable("what this token is for has changed; open the stream again"))
        except ClusterError as error:
            self._end(error)

    def _expired(self) -> None:
        self._end(TokenExpired())

    def _end(self, why: ClusterError) -> None:
        """Once: whoever serves the stream may need a while to end it, and must not be told again meanwhile."""
        self.close()
        self._lost(why)

    def close(self) -> None:
        """The stream has ended."""
        self._identity.streams.discard(self)
        if self._timer is not None:
            self._timer.cancel()
