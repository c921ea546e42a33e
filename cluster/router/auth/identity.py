"""Caller identity in a plain cluster: an unauthenticated header that is accepted only on the loopback interface.

In a secure cluster, callers present tokens instead (see `token_identity.py`).

Invariant: a plain gateway that listens beyond loopback rejects every call, because any caller could forge the header.

This module also scopes session IDs and idempotency keys to the principal, so that no caller gets another's stored replies.
"""

from __future__ import annotations

import ipaddress
import logging
from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2b
from typing import NamedTuple
from urllib.parse import unquote

from cluster.errors import InvalidName, PermissionDenied, Unauthenticated
from cluster.foundation.guests import GUEST_TOKEN, guest_of, is_guest
from cluster.foundation.http2.addresses import split_or_empty
from cluster.foundation.logs import log_event
from cluster.foundation.session.identity import IDENTITY_BYTES, TIME_BYTES
from cluster.ids import Principal
from cluster.router.auth import audit
from cluster.router.auth.guest_admission import GuestAdmission

logger = logging.getLogger(__name__)

REMEMBERED_MAX = 4096
"""The size of the caches for caller checks, which run on every unary call."""
PRINCIPAL_METADATA = "moot-principal"
PLAIN_TOKEN = "plain:"
"""The prefix of the pseudo-token that pages get in a plain cluster. It proves nothing, but lets a page run on any cluster."""
LOCAL = "local"
"""The default authority for a name that a page gives without one."""


class Caller(NamedTuple):
    """The identity of a caller, and the spaces to which its credentials restrict it.

    principal: the caller, as `agent@authority`.
    spaces: the spaces that the caller may use. Empty means all.
    proof: the source of that restriction, for error messages.
    delegate: the principal that acts on the caller's behalf, if any.
    guests: if the caller is a guest, decides which spaces it may use.
    """

    principal: str
    spaces: frozenset[str] = frozenset()
    proof: str = "this token"
    delegate: str = ""
    guests: GuestAdmission | None = None

    def check(self, space: str) -> None:
        """Raise PermissionDenied unless the caller may use this space. An empty name stands for the cluster itself."""
        if self.spaces and space not in self.spaces:
            if space:  # admin calls are audited separately
                audit.log_denial(self.principal, "use", space)
            spaces = ", ".join(sorted(self.spaces))
            wanted = f"the space {space!r}" if space else "the cluster itself"
            raise PermissionDenied(f"{self.proof} is valid only for {spaces}, not for {wanted}", spaces=spaces)
        if self.guests is not None:
            self.guests.check(self.principal, space)

    def from_site(self, site: str, spaces: frozenset[str]) -> Caller:
        """Restrict the caller to the spaces that its page's origin may use. Raises PermissionDenied."""
        common = self.spaces & spaces if self.spaces else spaces
        if not common:
            self.check(min(spaces))
        return self._replace(
            spaces=common, proof=f"the permission of {site} (see the space settings http_origins and page_spaces)"
        )


def is_loopback_host(host: str) -> bool:
    """Whether a server that listens on `host` is reachable from this machine only."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


def split_peer(peer: str) -> tuple[str, int]:
    """Extract the IP address and port from a gRPC peer name ("ipv4:127.0.0.1:4711", "ipv6:[::1]:4711"), if it has them."""
    return split_or_empty(unquote(peer).partition(":")[2])


@lru_cache(maxsize=REMEMBERED_MAX)
def host_of(peer: str) -> str:
    """Extract the IP address from a gRPC peer name."""
    return split_peer(peer)[0]


@lru_cache(maxsize=REMEMBERED_MAX)
def is_loopback_peer(peer: str) -> bool:
    """Whether a gRPC peer name ("ipv4:127.0.0.1:4711", "ipv6:[::1]:4711") is a loopback address."""
    return peer.startswith(("ipv4:", "ipv6:")) and is_loopback_host(host_of(peer))


class InsecureHeader:
    """The `Identity` of a plain cluster, which trusts the header `moot-principal: alice@acme` from any loopback caller."""

    __slots__ = ("_listens_on_loopback", "guests")

    def __init__(self, host: str, guests: GuestAdmission | None = None) -> None:
        self.guests = guests or GuestAdmission()
        self._listens_on_loopback = is_loopback_host(host)
        if self._listens_on_loopback:
            logger.warning(
                "INSECURE: this gateway trusts the header '%(header)s' from every caller on this machine; "
                "nothing is authenticated",
                log_event("insecure", header=PRINCIPAL_METADATA),
            )
        else:
            logger.error(
                "this gateway listens on %(host)s, beyond loopback, where the insecure header '%(header)s' is not trusted: "
                "every call will be rejected",
                log_event("insecure_gateway_refuses", host=host, header=PRINCIPAL_METADATA),
            )

    def authenticate(self, peer: str, metadata: Iterable[tuple[str, str | bytes]]) -> Caller:
        """Return the caller named in the header. Raises Unauthenticated."""
        if not self._listens_on_loopback or not is_loopback_peer(peer):
            why = f"the insecure header {PRINCIPAL_METADATA!r} is accepted on the loopback interface only"
            raise Unauthenticated(why, listens="loopback")
        values = principals_of(metadata)
        if len(values) != 1 or not isinstance(values[0], str):
            raise Unauthenticated(f"exactly one {PRINCIPAL_METADATA!r} header of the form agent@authority is required")
        if is_guest(values[0]):
            self.guests.arrive(values[0], host_of(peer))
            return Caller(values[0], guests=self.guests)
        return Caller(client_principal(values[0]))


def whole_name(name: str) -> str:
    """Add the default authority to a bare name: `?as=bob` means bob@local in `moot dev` and in a plain cluster."""
    return f"{name}@{LOCAL}" if name and "@" not in name else name


def principals_of(metadata: Iterable[tuple[str, str | bytes]]) -> list[str | bytes]:
    """The principals that a caller claims in the insecure header, or else in a pseudo-token or a guest's token.

    Raises Unauthenticated.
    """
    fields = list(metadata)
    credentials = (value.partition(" ") for name, value in fields if name == "authorization" and isinstance(value, str))
    return [value for name, value in fields if name == PRINCIPAL_METADATA] or [
        token.removeprefix(PLAIN_TOKEN) if token.startswith(PLAIN_TOKEN) else guest_of(token)
        for scheme, _, token in credentials
        if scheme.lower() == "bearer" and token.startswith((PLAIN_TOKEN, GUEST_TOKEN))
    ]


@lru_cache(maxsize=REMEMBERED_MAX)
def client_principal(text: str) -> str:
    """Validate the principal that a client claims. Raises Unauthenticated."""
    try:
        principal = Principal.parse(text)
    except InvalidName as error:
        raise Unauthenticated(error.message) from None
    if principal.authority == "moot":
        # Documents and the cluster itself act under this authority.
        raise Unauthenticated("the authority 'moot' is reserved for the cluster")
    return text


def scoped_session(principal: str, session: bytes) -> bytes:
    """Derive the ID under which documents store a session. It differs between principals that send the same session ID.

    The leading timestamp is preserved, because documents use it to evict old sessions.
    """
    rest = blake2b(session, digest_size=IDENTITY_BYTES - TIME_BYTES, key=_scope(principal), person=b"moot session")
    return session[:TIME_BYTES] + rest.digest()


def scoped_idempotency_key(principal: str, key: bytes) -> bytes:
    """Scope an idempotency key of any form to a principal. The result never collides with a scoped session ID."""
    return blake2b(key, digest_size=IDENTITY_BYTES, key=_scope(principal), person=b"moot idem key").digest()


def key_of_call(principal: str, key: bytes) -> bytes:
    """The idempotency key for a unary call. It is empty if the caller gave none, and `UnaryCalls` then numbers the call."""
    return scoped_idempotency_key(principal, key) if key else b""


@lru_cache(maxsize=REMEMBERED_MAX)
def _scope(principal: str) -> bytes:
    return blake2b(principal.encode(), digest_size=32).digest()
