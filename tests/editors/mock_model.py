"""The server's side of a call to an OpenAI-compatible API."""

from __future__ import annotations

import asyncio
import json
from typing import Any


def model_variables(server: asyncio.Server) -> dict[str, str]:
    """Return the environment in which the notes template's workers call this server."""
    url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/v1"
    return {"OPENAI_MODEL": "mock", "OPENAI_API_KEY": "unused", "OPENAI_BASE_URL": url, "no_proxy": "127.0.0.1"}


class ModelCall:
    """A request that the test answers piece by piece."""

    def __init__(self, request: Any, writer: asyncio.StreamWriter) -> None:
        self.request = request
        self.writer = writer

    @classmethod
    async def accept(cls, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> ModelCall:
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        length = int(head.split(b"content-length:")[1].split()[0])
        return cls(json.loads(await reader.readexactly(length)), writer)

    def begin(self, status: str = "200 OK") -> None:
        self.writer.write(f"HTTP/1.1 {status}\r\ncontent-type: text/event-stream\r\nconnection: close\r\n\r\n".encode())

    def say(self, text: str, finish_reason: str | None = None) -> None:
        choice = {"delta": {"content": text}, "finish_reason": finish_reason}
        self.writer.write(f"data: {json.dumps({'choices': [choice]})}\n\n".encode())

    def finish(self, reason: str = "stop") -> None:
        self.say("", reason)
        self.writer.write(b"data: [DONE]\n\n")
        self.writer.close()
