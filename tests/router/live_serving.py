"""A WebSocket client that sends exactly the given bytes."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from tests.router.serving import SESSION

TIMEOUT_S = 20.0
HELLO = {"open": {"session": SESSION.hex()}, "metadata": {"moot-principal": "alice@acme"}}
TEXT, BINARY, CLOSE, PING, PONG = 1, 2, 8, 9, 10


class Socket:
    """One WebSocket connection, or the result of a failed handshake."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.head = b""

    def frame(self, payload: bytes, opcode: int = TEXT, first: int = 0x80, masked: bool = True) -> None:
        """Send one frame. first: its bits beside the opcode."""
        key = b"\x01\x02\x03\x04"
        size = len(payload)
        length = bytes([size]) if size < 126 else b"\x7e" + size.to_bytes(2) if size < 65536 else b"\x7f" + size.to_bytes(8)
        data = bytes(byte ^ key[place % 4] for place, byte in enumerate(payload))
        self.writer.write(bytes([first | opcode, length[0] | (0x80 if masked else 0)]) + length[1:] + key + data)

    def send(self, message: object) -> None:
        self.frame(json.dumps(message).encode())

    async def receive(self) -> tuple[int, bytes]:
        """The next frame."""
        async with asyncio.timeout(TIMEOUT_S):
            first, size = await self.reader.readexactly(2)
            if size >= 126:
                size = int.from_bytes(await self.reader.readexactly(2 if size == 126 else 8))
            return first & 0x0F, await self.reader.readexactly(size)

    async def message(self) -> Any:
        """The next text, but for pings."""
        while True:
            opcode, payload = await self.receive()
            if opcode == TEXT:
                return json.loads(payload)
            assert opcode == PING, (opcode, payload)

    async def reply(self, number: int) -> Any:
        """The reply to this operation."""
        while True:
            for event in (await self.message()).get("events", ()):
                if event.get("reply", {}).get("id") == number:
                    return event["reply"]

    async def refusal(self, close_code: int = 4000) -> Any:
        """The error with which the session ends."""
        while True:
            message = await self.message()
            if "error" in message:
                assert await self.receive() == (CLOSE, close_code.to_bytes(2)), "the close comes after its reason"
                return message["error"]

    async def ended(self) -> None:
        """Wait until the server has closed the connection."""
        async with asyncio.timeout(TIMEOUT_S):
            while await self.reader.read(65_536):
                pass


@asynccontextmanager
async def socket(
    port: int, *, first: object = None, path: str = "/-/session", tls: ssl.SSLContext | None = None, **headers: str
) -> AsyncIterator[Socket]:
    """Connect. first: sent at once. headers: others than usual; empty ones are left out."""
    key = base64.b64encode(os.urandom(16)).decode()
    usual = {"host": f"127.0.0.1:{port}", "connection": "Upgrade", "upgrade": "websocket", "sec-websocket-version": "13"}
    usual |= {"sec-websocket-key": key, "sec-websocket-protocol": "moot.v1"}
    usual |= {name.replace("_", "-"): value for name, value in headers.items()}
    lines = [f"GET {path} HTTP/1.1", *(f"{name}: {value}" for name, value in usual.items() if value), "", ""]
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
    try:
        writer.write("\r\n".join(lines).encode())
        made = Socket(reader, writer)
        made.head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), TIMEOUT_S)
        if first is not None:
            made.send(first)
        yield made
    finally:
        writer.close()


@asynccontextmanager
async def session(port: int, **headers: str) -> AsyncIterator[Socket]:
    """An open session of alice."""
    async with socket(port, first=HELLO, **headers) as made:
        assert "opened" in await made.message()
        yield made
