"""Logs a browser in to the development server."""

from __future__ import annotations

import asyncio
import json
import ssl
import time
from base64 import b64encode
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from hashlib import sha256
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from msgspec.structs import replace

from cluster.foundation.access import Access, Authority, Issuer, Login, Revocation
from cluster.foundation.security.issuers import IssuerTokenVerifier
from cluster.foundation.security.key_sets import read_key_set
from cluster.foundation.security.tls import gateway_context
from cluster.foundation.security.tokens import TokenVerifier
from cluster.router.auth.logins import providers
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.sessions.session import Dependencies
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.live_backend import DevelopmentBackend
from tests.foundation.security.signing_keys import Keys
from tests.router.secure import ACCESS, AUTHORITY, CLUSTER, NAMES, SIGNER, TOKEN_KEY, serving_securely
from tests.tools.devserver.browser import Tab
from tests.tools.devserver.login_provider import CLIENT, LoginProvider, login_provider

SETTLED = "!window.isOld && ['login', 'connected'].includes(window.client?.status) && client.status"


async def after(tab: Tab, script: str) -> Any:
    """Run a script that loads another page, and return that page's status."""
    await tab.run(f"window.isOld = true; void setTimeout(() => {script})")  # so that the reply precedes the navigation
    return await tab.until(SETTLED)


async def key_of(port: int, ca: bytes = AUTHORITY.certificate_pem, host: str = "127.0.0.1") -> str:
    """The key in the certificate of a server, once the authority has vouched for it, as Chromium takes it."""
    trusting = ssl.create_default_context(cadata=ca.decode())
    _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=trusting, server_hostname=host)
    certificate = x509.load_der_x509_certificate(writer.get_extra_info("ssl_object").getpeercert(binary_form=True))
    writer.transport.abort()
    public = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return b64encode(sha256(public).digest()).decode()


CLICKS = Path(__file__).with_name("clicks")


def clicks() -> DevelopmentBackend:
    """A node in memory with the document."""
    node = DevelopmentNode(CLICKS, lambda: time.time_ns() // 1_000_000, seed=1)
    node.look_at_files()
    return DevelopmentBackend(node, lambda: None)


@asynccontextmanager
async def secure(
    access: Access = ACCESS, logins: tuple[Login, ...] = (), revoked: Sequence[Revocation] = (), **options: Any
) -> AsyncIterator[int]:
    """A secure cluster, by its port. revoked: may grow."""
    verifier = TokenVerifier([TOKEN_KEY.public_key()], CLUSTER, IssuerTokenVerifier(Keys()))
    identity = TokenIdentity(verifier, lambda: replace(access, revocations=tuple(revoked)), signer=SIGNER)
    around = Dependencies(logins=providers(access, logins), has_page=lambda space: True)
    own = {"identity": identity, "access": lambda: access, "dependencies": lambda: around}
    async with serving_securely(clicks(), clock_ms=lambda: time.time_ns() // 1_000_000, **own, **options) as caller:
        yield caller.port


def http1() -> ssl.SSLContext:
    """For servers on this machine that speak nothing newer."""
    context = gateway_context(AUTHORITY.sign_gateway(CLUSTER, "n1", NAMES))
    context.set_alpn_protocols(["http/1.1"])
    return context


def knowing(*authorities: Authority) -> Access:
    return replace(ACCESS, authorities=(*ACCESS.authorities, *authorities))


async def logs_in(page: Tab) -> None:
    await page.run("document.querySelector('#login').click()")


@asynccontextmanager
async def logging_in(*others: Authority, **options: Any) -> AsyncIterator[tuple[LoginProvider, int, str]]:
    """A provider, a secure cluster that knows its users, by its port, and the keys of both."""
    async with login_provider(http1()) as (provider, there):
        made = provider.made
        issuer = Issuer(made.issuer, made.audience, read_key_set(json.dumps(made.key_set)))
        access = knowing(Authority("acme", "n1@node", 0, issuer), *others)
        async with secure(access, (Login("acme", CLIENT),), **options) as port:
            yield provider, port, f"{await key_of(port)},{await key_of(there)}"
