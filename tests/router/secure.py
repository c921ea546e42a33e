"""A test gateway of a secure cluster on 127.0.0.1, with users, roles and tokens."""

from __future__ import annotations

import ssl
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any, Final

import grpc
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from grpc import aio

from cluster.foundation.access import Access, Authority, Grant, NodeAccess, Role
from cluster.foundation.security.certificates import CertificateAuthority
from cluster.foundation.security.tls import gateway_context
from cluster.foundation.security.tokens import TokenSigner, TokenVerifier
from cluster.ids import NodeId
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.server import Gateway
from tests.leaks.check import running
from tests.router.echo_backend import EchoBackend
from tests.router.serving import NOW_MS, Caller

CLUSTER: Final = "c1" * 16
NAMES: Final = ("127.0.0.1", "localhost", "::1", "moot.example")
AUTHORITY: Final = CertificateAuthority.create()
TRUSTING: Final = ssl.create_default_context(cadata=AUTHORITY.certificate_pem.decode())
TOKEN_KEY: Final = Ed25519PrivateKey.generate()
SIGNER: Final = TokenSigner(TOKEN_KEY, CLUSTER)
ACCESS: Final = Access(
    nodes=(NodeAccess(NodeId("n1"), bytes(32)),),
    authorities=(Authority("staff", "n1@node", 0),),
    grants=(
        Grant("olga@staff", Role.OPERATOR),
        Grant("oscar@staff", Role.OBSERVER),
        Grant("owen@staff", Role.OWNER, "text"),
    ),
)


def token_of(who: str, ttl_s: int = 60) -> str:
    return SIGNER.create(who, ttl_s, int(time.time()))


def bearer(who: str) -> tuple[tuple[str, str], ...]:
    """The metadata with which a principal calls."""
    return (("authorization", f"Bearer {token_of(who)}"),)


def identity(access: Callable[[], Access] = lambda: ACCESS, clock_s: Callable[[], float] = time.time) -> TokenIdentity:
    return TokenIdentity(TokenVerifier([TOKEN_KEY.public_key()], CLUSTER), access, clock_s, signer=SIGNER)


@asynccontextmanager
async def serving_securely(backend: Any = None, **options: Any) -> AsyncIterator[Caller]:
    """Like `serving.serving`, with TLS."""
    backend = backend or EchoBackend()
    tls = gateway_context(AUTHORITY.sign_gateway(CLUSTER, "n1", NAMES))
    options = {"identity": identity(), "access": lambda: ACCESS, "names": NAMES, **options}
    gateway = Gateway(backend, tls=tls, **{"clock_ms": lambda: NOW_MS, **options})
    async with running(gateway, grace_ms=50) as port:
        credentials = grpc.ssl_channel_credentials(AUTHORITY.certificate_pem)
        async with aio.secure_channel(f"127.0.0.1:{port}", credentials) as channel:
            yield Caller(channel, backend, gateway, port)
