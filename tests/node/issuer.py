"""A fake token issuer that serves HTTPS on the local machine, like an identity provider."""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from cluster.foundation.security.certificates import CertificateAuthority
from cluster.foundation.security.tls import gateway_context
from tests.listening import listening

AUTHORITY = CertificateAuthority.create()


class LocalIssuer:
    """A running fake token issuer.

    pages: the response for each path: JSON, the raw bytes after the status line, or None for no response.
    """

    def __init__(self) -> None:
        self.base = ""
        self.ca = AUTHORITY.certificate_pem.decode()
        self.pages: dict[str, Any] = {}
        self.asked: list[str] = []

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await reader.readuntil(b"\r\n\r\n")
        path = request.split()[1].decode()
        self.asked.append(path)
        page = self.pages.get(path, b"404 Not Found\r\ncontent-length: 0\r\n\r\n")
        if page is None:
            await reader.read()
        elif isinstance(page, bytes):
            writer.write(b"HTTP/1.1 " + page)
        else:
            body = json.dumps(page).encode()
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body))
        await writer.drain()


def issuer_context() -> ssl.SSLContext:
    """The server's side of TLS."""
    return gateway_context(AUTHORITY.sign_gateway("c1", "issuer", ("127.0.0.1",)))


@asynccontextmanager
async def local_issuer() -> AsyncIterator[LocalIssuer]:
    """It has a certificate for 127.0.0.1, which only those trust who know `ca`."""
    issuer = LocalIssuer()
    async with listening(issuer.serve, issuer_context()) as port:
        issuer.base = f"https://127.0.0.1:{port}"
        yield issuer
