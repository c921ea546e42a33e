"""Who calls, in a secure cluster: callers prove it by a token, from everywhere.

Plain clusters believe the header `moot-principal` on loopback. Here only a delegate may send it, beside its own token: it names
the user for whom the delegate acts. All others are refused, because proxies and sidecars call from loopback too.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

from cluster.access import ANYONE, NODE_AUTHORITY, REVOKED_AHEAD_S, Access
from cluster.errors import PermissionDenied, Unauthenticated
from cluster.gateway import audit
from cluster.gateway.identity import PRINCIPAL_METADATA, Caller, client_principal, host_of

if TYPE_CHECKING:
    from cluster.gateway.stream_token import StreamToken
    from cluster.security.tokens import Token, TokenSigner, TokenVerifier

TOKEN_METADATA: Final = "authorization"
SCHEME: Final = "bearer"
MISSING: Final = "missing"
"""The cause of a refusal when no proof was given."""
NOBODY: Final = "nobody@moot"
"""Asks for files that are for everybody. No document admits it, because none is asked."""
PAGE_TOKEN_S: Final = 3_600
"""The longest life of the token that a page gets from a node."""
VISIT_S: Final = 30 * 86_400
"""How long a page without a proof may stay. Then it comes again."""

Metadata = Iterable[tuple[str, str | bytes]]


class Proof(NamedTuple):
    """What a caller has shown. user: for whom it wants to act; empty for itself."""

    token: Token
    user: str = ""


class TokenIdentity:
    """Reads `authorization: Bearer TOKEN`. access: the newest decisions about access that this node knows. signer: makes the
    tokens of pages. removed: names of authorities that an operator has removed.
    """

    def __init__(
        self,
        verifier: TokenVerifier,
        access: Callable[[], Access],
        clock_s: Callable[[], float] = time.time,
        *,
        signer: TokenSigner,
        removed: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self._verifier = verifier
        self._signer = signer
        self.access = access
        self._removed = removed
        self._clock_s = clock_s
        self.streams: set[StreamToken] = set()
        """Those that are open."""
        self._known_access: Access | None = None
        self._authorities: dict[str, frozenset[str]] = {}
        """Those of `_known_access`, because this is asked for every call, with the spaces where their users are heard at all;
        everywhere if there are none.
        """
        self._anyone, self._open_spaces = "", frozenset[str]()
        """Who comes without a token, and where."""
        self._revoked: dict[str, int] = {}
        """Until when tokens of these principals were made that do not count any more, Unix seconds."""
        self._delegates: dict[str, frozenset[str]] = {}
        """The authorities for whose users these principals may act."""
        self._with_role = frozenset[str]()

    def authenticate(self, peer: str, metadata: Metadata) -> Caller:
        """The caller. Raises Unauthenticated; `cause` in its details names what is wrong. Raises Unavailable if that is not
        known at the moment.
        """
        return self.examine(peer, metadata)[0]

    def anyone_in(self, space: str, peer: str) -> str:
        """Who asks for a page of this space without a token: `anyone@public`, or empty if the cluster lets nobody in so."""
        self.learn()
        if space not in self._open_spaces:
            return ""
        audit.came_from(self._anyone, host_of(peer))
        return self._anyone

    def is_anyone(self, principal: str) -> bool:
        """Whether this stands for all who have no token."""
        return principal in (self._anyone, NOBODY)

    def check_account(self, peer: str, metadata: Metadata) -> None:
        """Raises what `authenticate` raises, and Unauthenticated for `anyone`. The audit log has no line of it."""
        if self.is_anyone(self.caller_of(self._proven(peer, metadata)).principal):
            _refuse(MISSING, "whoever has no account may send little here: a token of a user is needed")

    def page_token(self, peer: str, metadata: Metadata, space: str) -> str:
        """A token for the same principal that is good for one space only, and no longer than the given one. Raises
        Unauthenticated, or PermissionDenied if the given one is for other spaces, or of a delegate: the new one would count for
        longer than the role.
        """
        if not metadata and self.anyone_in(space, peer):
            return self._anyones_token(PAGE_TOKEN_S, (space,))
        caller, (proven, _) = self.examine(peer, metadata)
        caller.check(space)
        if caller.delegate:
            raise PermissionDenied(f"{caller.delegate} acts for {caller.principal}, and gets no token for others")
        expires_s = min(proven.expires_s, int(self._clock_s()) + PAGE_TOKEN_S)
        issued_s = proven.issued_s  # so both are revoked together, also if this node hears of that late
        return self._signer.create(caller.principal, expires_s - issued_s, issued_s, (space,))

    def visitor_proof(self) -> list[tuple[str, str]]:
        """For a page that has no proof: that of `anyone`, for all spaces that are open to everybody. Empty if none is."""
        self.learn()
        if not self._open_spaces:
            return []
        return [(TOKEN_METADATA, f"{SCHEME} {self._anyones_token(VISIT_S, tuple(sorted(self._open_spaces)))}")]

    def _anyones_token(self, life_s: int, spaces: tuple[str, ...]) -> str:
        now_s = max(int(self._clock_s()), self._revoked.get(self._anyone, 0) + 1)
        return self._signer.create(self._anyone, life_s, now_s, spaces)

    def examine(self, peer: str, metadata: Metadata) -> tuple[Caller, Proof]:
        """The caller, and its proof. Raises what `authenticate` raises."""
        proof = self._proven(peer, metadata)
        try:
            caller = self.caller_of(proof)
        except PermissionDenied:
            if proof.user:
                audit.refused_to_act_for(str(proof.token.principal), host_of(peer), proof.user)
            raise
        address = host_of(peer)
        audit.came_from(caller.principal, address)
        if caller.delegate:
            audit.acted_for(caller.delegate, address, caller.principal)
        return caller, proof

    def judge(self, proof: Proof) -> Caller:
        """The caller of an open stream, by what counts now. Raises what `caller_of` raises."""
        if not self._verifier.counts(proof.token, self._clock_s()):
            _refuse("signature", "the key that signed this token was replaced: get a new token")
        return self.caller_of(proof)

    def seconds_left(self, token: Token) -> float:
        """For how long a token still counts."""
        return token.refused_from_s - self._clock_s()

    def now_ms(self) -> int:
        """The time by which tokens expire, Unix milliseconds."""
        return int(self._clock_s() * 1000)

    def _proven(self, peer: str, metadata: Metadata) -> Proof:
        given = user = ""
        for name, value in metadata:
            if name == TOKEN_METADATA:
                if given:
                    _refuse("several", "one token is needed, and several were given")
                given = str(value) or " "
            elif name == PRINCIPAL_METADATA:
                if user:
                    _refuse("several", "a delegate acts for one user at a time, and several were named")
                user = str(value) or " "
        if not given:
            if user:
                _refuse_header()
            _refuse(MISSING, "this cluster is secure: a token is needed, as `authorization: Bearer TOKEN`")
        scheme, _, token = given.partition(" ")
        if scheme.lower() != SCHEME:
            _refuse("malformed", "the header `authorization` has the form `Bearer TOKEN`")
        self.learn()
        return Proof(self._verifier.verify(token.strip(), host_of(peer), self._clock_s()), user)

    def learn(self) -> None:
        """Take over new decisions about access. Streams of those whom they send away end."""
        known, access = self._known_access, self.access()
        if access is known:
            return
        self._known_access = access
        if known is not None and _ways_in(known) == _ways_in(access):
            return
        heard = [each for each in access.authorities if each.anonymous != ()]
        self._authorities = {NODE_AUTHORITY: frozenset()} | {each.name: frozenset(each.spaces) for each in heard}
        unauthenticated_streams = next((each for each in heard if each.anonymous), None)
        self._anyone = f"{ANYONE}@{unauthenticated_streams.name}" if unauthenticated_streams is not None else ""
        self._open_spaces = frozenset(unauthenticated_streams.spaces) if unauthenticated_streams is not None else frozenset()
        self._revoked = {each.principal: each.until_s for each in access.revocations}
        self._delegates = access.delegates
        self._with_role = frozenset(each.principal for each in access.grants)
        self._verifier.know(access.authorities)
        if self.streams:
            asyncio.get_running_loop().call_soon(self.judge_streams)  # one of them may be asking

    def judge_streams(self) -> None:
        """End the streams whose tokens do not count any more."""
        for stream in list(self.streams):
            stream.judge()

    def caller_of(self, proof: Proof) -> Caller:
        """Who calls, for the spaces of the token and of the authority. Raises Unauthenticated or PermissionDenied if the
        cluster has decided that this token does not count, or not for this user.
        """
        proven, user = proof
        authority = proven.principal.authority
        if authority not in self._authorities:
            if authority in self._removed():
                _refuse("revoked", f"an operator has removed the authority {authority!r} from this cluster")
            _refuse("authority", f"this cluster has no authority {authority!r}: moot authority add NAME --cluster")
        if self._revoked and proven.issued_s <= (until_s := self._revoked.get(str(proven.principal), 0)):
            if proven.issued_s > until_s - REVOKED_AHEAD_S:
                _refuse("revoked_lately", f"the tokens of {proven.principal} were just revoked: get one in some seconds")
            _refuse("revoked", f"the tokens of {proven.principal} were revoked: log in again, or ask an operator for a new one")
        caller = Caller(str(proven.principal), self._heard(authority, proven.spaces))
        return self._acting_for(user, caller) if user else caller

    def _heard(self, authority: str, spaces: frozenset[str]) -> frozenset[str]:
        """Those of `spaces` where users of an authority are heard. Raises PermissionDenied."""
        heard = self._authorities[authority]
        if heard:
            spaces = spaces & heard if spaces else heard
            if not spaces:  # as an empty set it would mean all of them
                told = ", ".join(sorted(heard))
                raise PermissionDenied(f"users of {authority} are heard in {told} only", spaces=told)
        return spaces

    def _acting_for(self, user: str, caller: Caller) -> Caller:
        """A user, for whom a delegate calls. Raises Unauthenticated or PermissionDenied."""
        delegate = caller.principal
        if delegate not in self._delegates:
            _refuse_header()
        authority = client_principal(user).rpartition("@")[2]
        if authority not in self._delegates[delegate] or authority not in self._authorities:
            role = f"delegate:{authority}"
            told = f"{delegate} may not act for {user}; an operator can allow it: moot access grant {delegate} {role}"
            raise PermissionDenied(told, role=role)
        if user in self._with_role:
            raise PermissionDenied(f"{user} has a role in this cluster, so nobody may act for this user")
        return Caller(user, self._heard(authority, caller.spaces), delegate=delegate)


def _ways_in(access: Access) -> tuple[object, ...]:
    """What decides who may call."""
    return access.authorities, access.revocations, access.grants


def _refuse_header() -> NoReturn:
    _refuse(
        "header",
        f"this cluster is secure: it takes tokens, and the header {PRINCIPAL_METADATA!r} from nobody but delegates: "
        "moot access grant --help",
    )


def _refuse(cause: str, message: str) -> NoReturn:
    raise Unauthenticated(message, cause=cause)
