"""The principal of a caller in a plain cluster: an insecure header, accepted on the loopback interface only. In a secure
cluster callers have tokens: see `token_identity.py`.

Invariant: a plain gateway that listens beyond loopback refuses every call, because any caller could write that header.

The principal is also part of the identities for exactly-once below, so that no caller gets stored answers of another one.
"""

from __future__ import annotations

import ipaddress
import logging
import os
from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2b
from typing import NamedTuple
from urllib.parse import unquote

from cluster.errors import InvalidName, PermissionDenied, Unauthenticated
from cluster.gateway import audit
from cluster.ids import Principal
from cluster.logs import log_event
from cluster.session.identity import GATEWAY_KEY_RANDOM_BYTES, IDENTITY_BYTES, TIME_BYTES, gateway_key

logger = logging.getLogger(__name__)

REMEMBERED_MAX = 4096
"""Callers whose check is cached: it is made for every unary call."""
PRINCIPAL_METADATA = "moot-principal"
PLAIN_TOKEN = "plain:"
"""Begins what pages get in a plain cluster when they ask for a token. It proves nothing: the same page works everywhere."""
LOCAL = "local"
"""The authority of somebody whom a page names without one."""


class Caller(NamedTuple):
    """Who calls, as `agent@authority`, and the spaces that the proof is for; none if it is for all. proof: what has bounded
    them. delegate: who acts for the principal.
    """

    principal: str
    spaces: frozenset[str] = frozenset()
    proof: str = "this token"
    delegate: str = ""

    def check(self, space: str) -> None:
        """Raises PermissionDenied unless the caller may use this space. An empty one stands for the cluster."""
        if self.spaces and space not in self.spaces:
            if space:  # calls of operators have lines anyhow
                audit.refused(self.principal, "use", space)
            spaces, wanted = ", ".join(sorted(self.spaces)), f"the space {space!r}" if space else "the cluster itself"
            raise PermissionDenied(f"{self.proof} is for {spaces} only, and not for {wanted}", spaces=spaces)

    def from_site(self, site: str, spaces: frozenset[str]) -> Caller:
        """The same caller, but at a page of a site that may use only some spaces. Raises PermissionDenied."""
        common = self.spaces & spaces if self.spaces else spaces
        if not common:
            self.check(min(spaces))
        return self._replace(spaces=common, proof=f"the permission of {site}")


def is_loopback_host(host: str) -> bool:
    """Whether a server that listens on `host` is reachable from this machine only."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


@lru_cache(maxsize=REMEMBERED_MAX)
def host_of(peer: str) -> str:
    """The address of a caller, from gRPC's name for it ("ipv4:127.0.0.1:4711", "ipv6:[::1]:4711")."""
    return unquote(peer).partition(":")[2].rpartition(":")[0].strip("[]")


@lru_cache(maxsize=REMEMBERED_MAX)
def is_loopback_peer(peer: str) -> bool:
    """Whether a caller is on this machine, by gRPC's name for it ("ipv4:127.0.0.1:4711", "ipv6:[::1]:4711")."""
    return peer.startswith(("ipv4:", "ipv6:")) and is_loopback_host(host_of(peer))


class InsecureHeader:
    """Accepts the header `moot-principal: alice@acme` of callers on this machine, without any proof."""

    __slots__ = ("_listens_on_loopback",)

    def __init__(self, host: str) -> None:
        self._listens_on_loopback = is_loopback_host(host)
        if self._listens_on_loopback:
            logger.warning(
                "INSECURE: this gateway believes the header '%(header)s' of every caller on this machine; "
                "nothing is authenticated",
                log_event("insecure", header=PRINCIPAL_METADATA),
            )
        else:
            logger.error(
                "this gateway listens on %(host)s, beyond loopback, where the insecure header '%(header)s' is not believed: "
                "every call will be refused",
                log_event("insecure_gateway_refuses", host=host, header=PRINCIPAL_METADATA),
            )

    def authenticate(self, peer: str, metadata: Iterable[tuple[str, str | bytes]]) -> Caller:
        """The caller. Raises Unauthenticated; nothing is affected."""
        if not self._listens_on_loopback or not is_loopback_peer(peer):
            why = f"the insecure header {PRINCIPAL_METADATA!r} is accepted on the loopback interface only"
            raise Unauthenticated(why, listens="loopback")
        values = principals_of(metadata)
        if len(values) != 1 or not isinstance(values[0], str):
            raise Unauthenticated(f"exactly one {PRINCIPAL_METADATA!r} header of the form agent@authority is needed")
        return Caller(client_principal(values[0]))


def whole_name(name: str) -> str:
    """The principal that a page means by a name: `?as=bob` is bob@local, in `moot dev` and in a plain cluster."""
    return f"{name}@{LOCAL}" if name and "@" not in name else name


def principals_of(metadata: Iterable[tuple[str, str | bytes]]) -> list[str | bytes]:
    """Whom a caller names without a proof: in the insecure header, or else in a token of a plain cluster."""
    given = list(metadata)
    bearer = f"Bearer {PLAIN_TOKEN}"
    return [value for name, value in given if name == PRINCIPAL_METADATA] or [
        value.removeprefix(bearer)
        for name, value in given
        if name == "authorization" and isinstance(value, str) and value.startswith(bearer)
    ]


@lru_cache(maxsize=REMEMBERED_MAX)
def client_principal(text: str) -> str:
    """The principal that a client names. Raises Unauthenticated."""
    try:
        principal = Principal.parse(text)
    except InvalidName as error:
        raise Unauthenticated(error.message) from None
    if principal.authority == "moot":
        # Documents and the cluster itself act under this authority.
        raise Unauthenticated("the authority 'moot' is the cluster's own")
    return text


def scoped_session(principal: str, session: bytes) -> bytes:
    """The identity under which documents keep a session's sequence numbers. It differs between principals that send the same
    bytes.

    The time at its beginning stays, because documents use it to forget old sessions.
    """
    rest = blake2b(session, digest_size=IDENTITY_BYTES - TIME_BYTES, key=_scope(principal), person=b"moot session")
    return session[:TIME_BYTES] + rest.digest()


def scoped_idempotency_key(principal: str, key: bytes) -> bytes:
    """The same for an idempotency key, which may be any bytes. It never equals the identity of a session."""
    return blake2b(key, digest_size=IDENTITY_BYTES, key=_scope(principal), person=b"moot idem key").digest()


def key_of_call(principal: str, key: bytes) -> bytes:
    """The key under which a single call is sent. key: the caller's; if it is empty, only this gateway repeats the call."""
    return scoped_idempotency_key(principal, key) if key else gateway_key(os.urandom(GATEWAY_KEY_RANDOM_BYTES))


@lru_cache(maxsize=REMEMBERED_MAX)
def _scope(principal: str) -> bytes:
    return blake2b(principal.encode(), digest_size=32).digest()
