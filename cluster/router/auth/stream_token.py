"""The token that authenticates an open stream. The client renews it in-band, and the stream ends without a valid one.

Invariant: a stream belongs to the same caller throughout, regardless of which tokens are presented later.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.errors import PASSING_WITH_SOURCE, ClusterError, TokenExpired, Unauthenticated, Unavailable
from cluster.foundation.frozen_heap import drop_frames
from cluster.router.auth.identity import Caller
from cluster.router.auth.token_identity import TokenIdentity

if TYPE_CHECKING:
    from cluster.router.auth.token_identity import Metadata, VerifiedCredentials
    from cluster.router.calls import Identity

OnInvalidated = Callable[[ClusterError], None]
"""Ends a stream with an error."""

AHEAD_MS: Final = 1_000
"""Up to this clock skew, clients get their token's exact expiry, by which a client's streams recognize that they share a token.
"""


def proven(identity: Identity, peer: str, metadata: Metadata, lost: OnInvalidated) -> tuple[Caller, StreamToken | None]:
    """Authenticate the caller that opens a session. In a secure cluster, the session ends when the token becomes invalid.

    Propagates errors from `Identity.authenticate`.
    """
    if not isinstance(identity, TokenIdentity):
        return identity.authenticate(peer, metadata), None
    proof = StreamToken(identity, peer, metadata, lost)
    return proof.caller, proof


class StreamToken:
    """The token of one open stream. The stream is ended when the token expires or is revoked.

    The constructor authenticates the caller, and propagates errors from `TokenIdentity.authenticate`.

    lost: called once, when the token becomes invalid.
    """

    def __init__(self, identity: TokenIdentity, peer: str, metadata: Metadata, lost: OnInvalidated) -> None:
        self._identity = identity
        self._peer = peer
        self._lost = lost
        self._timer: asyncio.TimerHandle | None = None
        self._proof: VerifiedCredentials
        self.caller = self._take(metadata)
        identity.streams.add(self)

    def _take(self, metadata: Metadata) -> Caller:
        caller, self._proof = self._identity.examine(self._peer, metadata)
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(self._identity.seconds_left(self._proof.token), self._expire)
        return caller

    def expires_ms(self, clock_ms: int) -> int:
        """When the client needs a new token, on the clock that is reported to it.

        clock_ms: the current time on that clock, which never goes back and therefore stays ahead after any forward clock jump.
        """
        ahead_ms = clock_ms - self._identity.now_ms()
        return self._proof.token.expires_s * 1000 + (ahead_ms if ahead_ms > AHEAD_MS else 0)

    def claims(self) -> bytes:
        """Return the payload of `identify` from the stream's latest token. Raises ClusterError."""
        return self._identity.claims_of(self._proof, self.caller.principal)

    def renew(self, token: str) -> None:
        """Replace the token with a newer one for the same caller. Raises Unauthenticated, which must end the stream.

        If the new token is merely not valid yet, the old one stays in use, and the client sends another before it expires.
        """
        user = self._proof.user
        try:
            caller = self._take([("authorization", f"Bearer {token}"), *([("moot-principal", user)] if user else [])])
        except Unavailable:
            return  # the signing key has not been fetched yet
        except Unauthenticated as error:
            if error.details.get("cause") in PASSING_WITH_SOURCE:
                return
            raise
        if caller != self.caller:
            why = f"the new token must be for {self.caller.principal} and for the same spaces"
            raise Unauthenticated(why, cause="principal")

    def revalidate(self) -> None:
        """End the stream if a change of the access configuration has invalidated its token."""
        try:
            if self._identity.revalidate(self._proof) != self.caller:
                self._end(Unavailable("the spaces that this token may use have changed: reopen the stream"))
        except ClusterError as error:
            drop_frames(error)
            self._end(error)

    def _expire(self) -> None:
        self._end(TokenExpired())

    def _end(self, why: ClusterError) -> None:
        """Report the loss exactly once. The stream may take a while to end, and must not be notified again meanwhile."""
        lost = self._lost
        self.close()
        lost(why)

    def close(self) -> None:
        """Stop tracking the token, because its stream has ended."""
        self._identity.streams.discard(self)
        self._lost = lambda why: None  # breaks the reference cycle with the stream
        if self._timer is not None:
            self._timer.cancel()
