"""The Python workers of the comparison. They get their chunks from the agent that the other side calls directly."""

import json

from cluster.ai import reply, text_of
from cluster.workers import Ask, worker

ASSISTANT = "assistant@service"
FRAMING = ("start", "start-step", "text-start", "text-end", "finish-step", "finish")
"""The chunks that a worker omits if it yields strings."""


def workers(agents):
    """Return the worker function of each space. agents: an HTTP client for the relay in run.mjs."""

    async def chunks(ask, **body):
        async with agents.stream("POST", f"/{ask.document[1]}", content=json.dumps(body)) as response:
            rest = b""
            async for received in response.aiter_bytes():  # `aiter_lines` would also split at U+2028
                *lines, rest = (rest + received).split(b"\n")
                for chunk in map(json.loads, lines):
                    if chunk["type"] == "exception":
                        raise ConnectionError(chunk["message"])
                    yield chunk

    @worker(ASSISTANT)
    async def yield_chunks(request: str, ask: Ask) -> bool:
        return await reply(ask, lambda messages: chunks(ask, uiMessages=messages))

    @worker(ASSISTANT)
    async def yield_text(request: str, ask: Ask) -> bool:
        """The worker of the manual."""

        async def generate(messages):
            prompt = [{"role": each["role"], "content": text_of(each)} for each in messages]
            async for chunk in chunks(ask, uiMessages=messages, prompt=prompt):
                if chunk["type"] not in FRAMING:
                    yield chunk["delta"] if chunk["type"] == "text-delta" else chunk

        return await reply(ask, generate)

    return {"python": yield_chunks, "python_text": yield_text}
