"""Authentication in a secure cluster, where every caller presents a token, even on loopback.

A plain cluster trusts the `moot-principal` header on loopback. Here only a delegate may send it, together with its own token,
to name the user for whom it acts. The header is rejected from all other callers, because proxies and sidecars also use
loopback.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

from cluster.errors import InvalidRequest, PermissionDenied, Unauthenticated
from cluster.foundation.access import ANYONE, NODE_AUTHORITY, REVOKED_AHEAD_S, Access, ClaimSelection, selection_of
from cluster.foundation.guests import GUEST_AUTHORITY, GUEST_TOKEN, guest_of, is_guest
from cluster.foundation.session.claims import encode_claims
from cluster.foundation.suggestions import moot
from cluster.ids import Principal, check_space
from cluster.router.auth import audit
from cluster.router.auth.guest_admission import GuestAdmission
from cluster.router.auth.identity import PRINCIPAL_METADATA, Caller, client_principal, host_of
from cluster.shard.model.entries import NOBODY

if TYPE_CHECKING:
    from cluster.foundation.security.tokens import Token, TokenSigner, TokenVerifier
    from cluster.router.auth.stream_token import StreamToken

TOKEN_METADATA: Final = "authorization"
SCHEME: Final = "bearer"
MISSING: Final = "missing"
"""The `cause` of an authentication error when the caller presented no credentials."""
PAGE_TOKEN_S: Final = 3_600
"""The maximum lifetime of a token that a node or a delegate issues to a page."""
VISIT_S: Final = 30 * 86_400
"""How long an anonymous page can stay connected before it must reconnect."""

Metadata = Iterable[tuple[str, str | bytes]]


class VerifiedCredentials(NamedTuple):
    """The verified credentials that a caller presented.

    user: the user for whom the caller wants to act, or empty if it acts as itself.
    text: the token as it was presented, which must never be logged.
    """

    token: Token
    user: str = ""
    text: str = ""


class TokenIdentity:
    """The `Identity` of a secure cluster, which authenticates callers by `authorization: Bearer TOKEN`.

    access: returns the newest access configuration that this node has.
    signer: signs the tokens that are issued to web pages.
    removed: returns the names of the authorities that an operator has removed.
    selections: returns the claims that operators have selected for documents.
    """

    def __init__(
        self,
        verifier: TokenVerifier,
        access: Callable[[], Access],
        clock_s: Callable[[], float] = time.time,
        *,
        signer: TokenSigner,
        removed: Callable[[], Iterable[str]] = tuple,
        selections: Callable[[], Iterable[ClaimSelection]] = tuple,
    ) -> None:
        self._verifier = verifier
        self._signer = signer
        self.access = access
        self._removed = removed
        self._selections = selections
        self._clock_s = clock_s

        self.guests = GuestAdmission()
        """Admits no guests until the node replaces it, once it can read the deployed code."""
        self.streams: set[StreamToken] = set()
        """The tokens of all open streams."""

        self._known_access: Access | None = None
        self._authorities: dict[str, frozenset[str]] = {}
        """The spaces to which each authority's users are restricted (empty means all), cached from `_known_access`."""

        # The anonymous principal, and the spaces that allow anonymous access.
        self._anyone = ""
        self._open_spaces = frozenset[str]()

        self._revoked: dict[str, int] = {}
        """For each principal, the Unix time in seconds up to which its issued tokens are revoked."""
        self._delegates: dict[str, frozenset[str]] = {}
        """For each delegate, the authorities for whose users it may act."""
        self._with_role = frozenset[str]()

    def authenticate(self, peer: str, metadata: Metadata) -> Caller:
        """Return the caller.

        Raises Unauthenticated, whose detail `cause` names the fault, or Unavailable if the token cannot be verified right now.
        """
        return self.examine(peer, metadata)[0]

    def anyone_in(self, space: str, peer: str) -> str:
        """The principal for a request without a token, such as `anyone@public`. Empty if the space has no anonymous access."""
        self.learn()
        if space not in self._open_spaces:
            return ""
        audit.came_from(self._anyone, host_of(peer))
        return self._anyone

    def is_anyone(self, principal: str) -> bool:
        """Whether the principal has no account: it is a guest, or stands for callers without a token."""
        return principal in (self._anyone, NOBODY) or is_guest(principal)

    def check_account(self, peer: str, metadata: Metadata) -> None:
        """Like `authenticate`, but also raises Unauthenticated for `anyone`, and writes nothing to the audit log."""
        if self.is_anyone(self.caller_of(self._proven(peer, metadata)).principal):
            _refuse(MISSING, "the message is too large for an anonymous caller: a user's token is required")

    def page_token(self, peer: str, metadata: Metadata, space: str) -> str:
        """Issue a token for the same principal that is valid for one space and expires no later than the presented token.

        Raises Unauthenticated. Raises PermissionDenied if the presented token is for other spaces, or if the caller is a
        delegate, because the new token could outlive the delegate's role.
        """
        if not metadata and self.anyone_in(space, peer):
            return self._anyones_token(PAGE_TOKEN_S, (space,))
        caller, (proven, _, _) = self.examine(peer, metadata)
        caller.check(space)
        if caller.guests is not None:
            raise PermissionDenied("a guest cannot get another token: use the guest token itself", by="guests")
        if caller.delegate:
            raise PermissionDenied(f"the delegate {caller.delegate} cannot get a token for {caller.principal}")
        expires_s = min(proven.expires_s, int(self._clock_s()) + PAGE_TOKEN_S)
        issued_s = proven.issued_s  # so that a revocation covers both, even if this node learns of it late
        return self._signer.create(caller.principal, expires_s - issued_s, issued_s, (space,))

    def delegated_token(
        self, peer: str, metadata: Metadata, user: str, life_s: int, spaces: Collection[str]
    ) -> tuple[str, int]:
        """Issue a token for a user for whom the caller may act, and return it with its expiry in Unix seconds.

        The token is valid only while the caller's own token is, and the caller may act for the user.
        Raises Unauthenticated, PermissionDenied, InvalidName or InvalidRequest.
        """
        caller, (proven, _, _) = self.examine(peer, [*metadata, (PRINCIPAL_METADATA, str(Principal.parse(user)))])
        if not spaces or not 1 <= life_s <= PAGE_TOKEN_S:
            raise InvalidRequest("a token from a delegate must be restricted to `spaces`, and last between 1 s and 1 hour")
        for space in spaces:
            check_space(space)
            caller.check(space)
        now_s = int(self._clock_s())
        issued_s = max(now_s, self._revoked.get(user, 0) + 1)
        expires_s = min(now_s + life_s, proven.expires_s)
        return self._signer.create(user, expires_s - issued_s, issued_s, spaces, proven), expires_s

    def visitor_proof(self) -> list[tuple[str, str]]:
        """Credentials for an anonymous page: a token of `anyone` for all spaces with anonymous access.

        Empty if there are none.
        """
        self.learn()
        if not self._open_spaces:
            return []
        return [(TOKEN_METADATA, f"{SCHEME} {self._anyones_token(VISIT_S, tuple(sorted(self._open_spaces)))}")]

    def _anyones_token(self, life_s: int, spaces: tuple[str, ...]) -> str:
        now_s = max(int(self._clock_s()), self._revoked.get(self._anyone, 0) + 1)
        return self._signer.create(self._anyone, life_s, now_s, spaces)

    def examine(self, peer: str, metadata: Metadata) -> tuple[Caller, VerifiedCredentials]:
        """Like `authenticate`, but also returns the verified credentials."""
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

    def revalidate(self, proof: VerifiedCredentials) -> Caller:
        """Revalidate an open stream's credentials against the current keys and access configuration.

        Raises like `caller_of`.
        """
        if not is_guest(str(proof.token.principal)) and not self._verifier.counts(proof.token, self._clock_s()):
            _refuse("signature", "the key that signed this token was replaced, or its issuer or audience was: get a new token")
        return self.caller_of(proof)

    def claims_of(self, proof: VerifiedCredentials, principal: str) -> bytes:
        """Return the payload of `identify` for a principal, from its token and the current selection. Raises ClusterError.

        A token that stands in for a login is rejected, because its lack of groups would read as a complete list.
        """
        from cluster.foundation.security.claim_selection import select_email, select_groups  # not needed in a plain cluster

        self.learn()
        caller = self.revalidate(proof)
        token = proof.token
        if caller.principal != principal or caller.delegate or self.is_anyone(principal):
            raise PermissionDenied("identify requires the user's own token: delegates and anonymous callers have no claims")
        claims = self._verifier.read_claims(proof.text.strip())
        authority = self.access().authority(token.principal.authority)
        if authority is not None and authority.issuer is not None and token.issuer != authority.issuer.url:
            raise PermissionDenied(f"identify requires a token from {authority.issuer.url}: a page token has no claims")

        selection = selection_of(self._selections(), token.principal.authority)
        email = select_email(claims, selection)
        groups = select_groups(claims, selection)
        return encode_claims(email, groups, token.issued_s * 1000, token.expires_s * 1000)

    def seconds_left(self, token: Token) -> float:
        """The remaining lifetime of a token."""
        return token.refused_from_s - self._clock_s()

    def now_ms(self) -> int:
        """The clock against which tokens expire, in Unix milliseconds."""
        return int(self._clock_s() * 1000)

    def _proven(self, peer: str, metadata: Metadata) -> VerifiedCredentials:
        authorization = user = ""
        for name, value in metadata:
            if name == TOKEN_METADATA:
                if authorization:
                    _refuse("several", "the request has several tokens, but only one is allowed")
                authorization = str(value) or " "
            elif name == PRINCIPAL_METADATA:
                if user:
                    _refuse("several", "the request names several users, but a delegate may act for only one")
                user = str(value) or " "

        if not authorization:
            if user:
                _refuse_header()
            _refuse(MISSING, "this cluster is secure: a token is required, as `authorization: Bearer TOKEN`")
        scheme, _, token = authorization.partition(" ")
        if scheme.lower() != SCHEME:
            _refuse("malformed", "the header `authorization` must have the form `Bearer TOKEN`")

        self.learn()
        if token.startswith(GUEST_TOKEN):
            if user:
                _refuse_header()
            return VerifiedCredentials(self._guest_claims(token, peer))
        verified = self._verifier.verify(token.strip(), host_of(peer), self._clock_s())
        if is_guest(user) or (verified.principal.authority == GUEST_AUTHORITY and is_guest(str(verified.principal))):
            _refuse("authority", "only a guest token can prove the identity of a guest")
        return VerifiedCredentials(verified, user, token)

    def _guest_claims(self, token: str, peer: str) -> Token:
        from cluster.foundation.security.tokens import Token  # plain clusters do not load the cryptography libraries

        guest = guest_of(token)
        now_s = int(self._clock_s())
        self.guests.arrive(guest, host_of(peer))
        return Token(Principal.parse(guest), now_s + VISIT_S, now_s)

    def learn(self) -> None:
        """Apply changes of the access configuration, and end the streams whose tokens they invalidate."""
        previous = self._known_access
        access = self.access()
        if access is previous:
            return
        self._known_access = access
        if previous is not None and _authentication_settings(previous) == _authentication_settings(access):
            return

        accepted = [each for each in access.authorities if each.anonymous != ()]
        self._authorities = {NODE_AUTHORITY: frozenset()} | {each.name: frozenset(each.spaces) for each in accepted}
        anonymous = next((each for each in accepted if each.anonymous), None)
        self._anyone = f"{ANYONE}@{anonymous.name}" if anonymous is not None else ""
        self._open_spaces = frozenset(anonymous.spaces) if anonymous is not None else frozenset()

        self._revoked = {each.principal: each.until_s for each in access.revocations}
        self._delegates = access.delegates
        self._with_role = frozenset(each.principal for each in access.grants)

        self._verifier.know(access.authorities)
        if self.streams:
            asyncio.get_running_loop().call_soon(
                self.revalidate_streams
            )  # deferred, because one of the streams may be the caller

    def revalidate_streams(self) -> None:
        """End the streams whose tokens are no longer valid."""
        for stream in list(self.streams):
            stream.revalidate()

    def caller_of(self, proof: VerifiedCredentials) -> Caller:
        """Return the caller, restricted to the spaces that both the token and its authority allow.

        Raises Unauthenticated or PermissionDenied if the access configuration rejects the token or the delegation.
        """
        proven, user, _ = proof
        authority = proven.principal.authority
        if authority == GUEST_AUTHORITY and is_guest(guest := str(proven.principal)):
            if guest in self._revoked:
                _refuse("revoked", f"an operator has revoked the guest {guest}")
            return Caller(guest, guests=self.guests)

        if authority not in self._authorities:
            if authority in self._removed():
                _refuse("revoked", f"an operator has removed the authority {authority!r} from this cluster")
            _refuse("authority", f"this cluster has no authority {authority!r}: moot authority add NAME --cluster")

        if self._revoked and proven.issued_s <= (until_s := self._revoked.get(str(proven.principal), 0)):
            if proven.issued_s > until_s - REVOKED_AHEAD_S:
                _refuse("revoked_lately", f"the tokens of {proven.principal} were just revoked: get a new one in a few seconds")
            _refuse("revoked", f"the tokens of {proven.principal} were revoked: log in again, or ask an operator for a new one")

        if proven.delegate is not None:
            if user:
                _refuse_header()
            if str(proven.delegate.principal) not in self._delegates:
                _refuse("revoked", f"{proven.delegate.principal}, which issued this token, is no longer a delegate")
            return self.caller_of(VerifiedCredentials(proven.delegate, str(proven.principal)))

        caller = Caller(str(proven.principal), self._restrict_spaces(authority, proven.spaces))
        return self._acting_for(user, caller) if user else caller

    def _restrict_spaces(self, authority: str, spaces: frozenset[str]) -> frozenset[str]:
        """Restrict `spaces` to those that an authority's users may use. Raises PermissionDenied if none is left."""
        authority_spaces = self._authorities[authority]
        if authority_spaces:
            spaces = spaces & authority_spaces if spaces else authority_spaces
            if not spaces:  # an empty set would mean all spaces
                allowed_spaces = ", ".join(sorted(authority_spaces))
                raise PermissionDenied(
                    f"users of {authority} may use only these spaces: {allowed_spaces}", spaces=allowed_spaces
                )
        return spaces

    def _acting_for(self, user: str, caller: Caller) -> Caller:
        """Return the user for whom a delegate calls. Raises Unauthenticated or PermissionDenied."""
        delegate = caller.principal
        if delegate not in self._delegates:
            _refuse_header()
        authority = client_principal(user).rpartition("@")[2]
        if authority not in self._delegates[delegate] or authority not in self._authorities:
            role = f"delegate:{authority}"
            message = f"{delegate} may not act for {user}; an operator can allow it: {moot('access grant', delegate, role)}"
            raise PermissionDenied(message, role=role)
        if user in self._with_role:
            raise PermissionDenied(f"a delegate cannot act for {user}, who has a role in this cluster")
        return Caller(user, self._restrict_spaces(authority, caller.spaces), delegate=delegate)


def _authentication_settings(access: Access) -> tuple[object, ...]:
    """The parts of the access configuration that affect authentication."""
    return access.authorities, access.revocations, access.grants


def _refuse_header() -> NoReturn:
    _refuse(
        "header",
        f"this cluster is secure: remove ?as= or the header {PRINCIPAL_METADATA!r}, and use a token; "
        "only delegates may name a user: moot access grant --help",
    )


def _refuse(cause: str, message: str) -> NoReturn:
    raise Unauthenticated(message, cause=cause)
