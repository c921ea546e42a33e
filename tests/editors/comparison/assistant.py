"""The Python workers of the comparison. They get their chunks from an agent, through the relay in run.mjs."""

import asyncio
import json
from contextlib import closing
from contextvars import ContextVar

from cluster.ai import reply, text_of
from cluster.workers import Ask, worker

ASSISTANT = "assistant@service"
LINE_BYTES_MAX = 1 << 20
FRAMING = ("start", "start-step", "text-end", "finish-step")
"""The chunks that a worker omits if it yields strings."""


class Clock:
    """The clock of one reply. Once its model has stalled, an hour passes between any two readings."""

    current = ContextVar("clock")

    def __init__(self):
        self.is_stalled = False
        self.skipped_s = 0

    @staticmethod
    def now():
        clock = Clock.current.get()
        clock.skipped_s += 3600 * clock.is_stalled
        return asyncio.get_running_loop().time() + clock.skipped_s


def workers(relay_port):
    """Return the worker function of each space."""

    async def chunks(ask, **members):
        body = json.dumps(members)
        reader, writer = await asyncio.open_connection("127.0.0.1", relay_port, limit=LINE_BYTES_MAX)
        with closing(writer):
            writer.write(f"POST /{ask.document[1]} HTTP/1.0\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
            await reader.readuntil(b"\r\n\r\n")
            async for line in reader:
                chunk = json.loads(line)
                if chunk["type"] == "exception":
                    raise ConnectionError(chunk["message"])
                if chunk["type"] == "stall":
                    Clock.current.get().is_stalled = True
                else:
                    yield chunk

    @worker(ASSISTANT)
    async def yield_chunks(request: str, ask: Ask) -> bool:
        Clock.current.set(Clock())
        return await reply(ask, lambda messages: chunks(ask, uiMessages=messages))

    @worker(ASSISTANT)
    async def yield_text(request: str, ask: Ask) -> bool:
        """The worker of the manual."""

        async def generate(messages):
            prompt = [{"role": each["role"], "content": text_of(each)} for each in messages]
            async for chunk in chunks(ask, uiMessages=messages, prompt=prompt):
                if chunk["type"] in ("text-start", "text-delta"):
                    yield chunk.get("delta", "")
                elif chunk["type"] not in FRAMING:
                    yield chunk

        Clock.current.set(Clock())
        return await reply(ask, generate)

    return {"python": yield_chunks, "python_text": yield_text}
