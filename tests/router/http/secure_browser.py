"""A browser that logs in to a secure gateway."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from cluster.foundation.access import Access, Authority
from tests.router.http_serving import TIMEOUT_S, Answered
from tests.router.secure import ACCESS, TRUSTING, token_of


class SecureBrowser:
    """Whoever speaks HTTPS. who: has a token; "" for none. received: of the last answer, also while it is coming."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.who = "alice@staff"
        self.received = b""

    async def get(self, path: str, method: str = "GET", **headers: str) -> Answered:
        lines = {"host": f"localhost:{self.port}", "connection": "close"}
        if self.who:
            lines["authorization"] = f"Bearer {token_of(self.who)}"
        lines |= {name.replace("_", "-"): value for name, value in headers.items()}
        head = "".join(f"{name}: {value}\r\n" for name, value in lines.items())
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port, ssl=TRUSTING, server_hostname="moot.example")
        writer.write(f"{method} {path} HTTP/1.1\r\n{head}\r\n".encode())
        self.received = b""
        try:
            while piece := await asyncio.wait_for(reader.read(1 << 16), TIMEOUT_S):
                self.received += piece
        finally:
            writer.close()
        first, _, body = self.received.partition(b"\r\n\r\n")
        status, *named = first.decode("latin-1").split("\r\n")
        return Answered(int(status.split()[1]), dict(line.split(": ", 1) for line in named), body)


def opened_to(*spaces: str) -> Access:
    return replace(ACCESS, authorities=(*ACCESS.authorities, Authority("public", "n1@node", 0, None, spaces)))
