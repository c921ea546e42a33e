"""A test gateway of a secure cluster, with its certificate authority and token signing key."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from cluster.foundation.access import Access, Authority, Grant, Role
from cluster.foundation.security.secrets import Secrets
from cluster.foundation.security.tls import gateway_context
from cluster.foundation.security.tokens import TokenSigner, TokenVerifier
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.server import Gateway
from tests.client.cluster_of_gateways import HOST
from tests.leaks.check import running
from tests.router.echo_backend import EchoBackend

CLUSTER = "c1" * 16
ACCESS = Access(
    authorities=(Authority("staff", "n1@node", 0), Authority("acme", "n1@node", 0)),
    grants=(Grant("olga@staff", Role.OPERATOR), Grant("shop@acme", Role.DELEGATE, "acme")),
)


class SecureGateway:
    """A running gateway of a secure cluster.

    ahead_s: the offset of its clock; tests raise it to expire tokens.
    """

    def __init__(self, secrets: Secrets, backend: EchoBackend) -> None:
        self.backend = backend
        self.ca = secrets.authority.certificate_pem.decode()
        self.signer = TokenSigner(secrets.token_key, CLUSTER)
        self.ahead_s = 0
        self.address = ""
        verifier = TokenVerifier([secrets.token_key.public_key()], CLUSTER)
        self.identity = TokenIdentity(verifier, lambda: ACCESS, lambda: time.time() + self.ahead_s, signer=self.signer)

    def token(self, principal: str = "alice@staff", ttl_s: int = 600) -> str:
        return self.signer.create(principal, ttl_s, int(time.time()))


@asynccontextmanager
async def secure_gateway(
    *hosts: str, secrets: Secrets | None = None, backend: EchoBackend | None = None
) -> AsyncIterator[SecureGateway]:
    """hosts: the names in its certificate; by default the address that it has."""
    secrets = secrets or Secrets.create()
    made = SecureGateway(secrets, backend or EchoBackend())
    gateway = Gateway(
        made.backend,
        identity=made.identity,
        tls=gateway_context(secrets.authority.sign_gateway(CLUSTER, "n1", hosts or (HOST, "localhost"))),
        access=lambda: ACCESS,
    )
    async with running(gateway, grace_ms=0) as port:
        made.address = f"{HOST}:{port}"
        yield made
