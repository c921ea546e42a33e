"""`reply`, which streams a model's output into a `ChatDocument` under the document's lease."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from cluster.ai.messages import Chunk, UIMessage, conversation, encode

if TYPE_CHECKING:
    from cluster.workers import Ask

BATCH_S: Final = 0.05
"""The minimum interval between two writes. Chunks that arrive in between share one."""
HEARTBEAT_S: Final = 1.0
"""The interval at which the lease is renewed while the model is silent. It also bounds the delay of a stop."""
HIDDEN_ERROR: Final = "An error occurred."
"""What viewers see of an exception, whose message may hold secrets."""


async def reply(ask: Ask, generate: Callable[[list[UIMessage]], AsyncIterable[str | Chunk]]) -> bool:
    """Write the reply that a chat document has asked for. Returns whether this call completed it.

    generate: receives the conversation, and yields text or UI message chunks. It is not called if another worker is writing the
    reply, and is cancelled if a user stops the reply. A chunk of the type `error` fails the reply with its `errorText`. An
    exception fails the reply with a generic message, and propagates.
    """
    document = ask.client.document(*ask.document)
    attempt = (await document.send("claim_reply")).value
    if not attempt:
        return False
    chunks: list[Chunk] = []
    arrived = asyncio.Event()

    async def send(channel: str, **parameters: Any) -> bool:
        return bool((await document.send(channel, {"attempt": attempt, **parameters})).value)

    async def produce() -> str | None:
        """Collect the chunks. Returns the text of an error chunk, if there is one."""
        try:
            return await _collect(generate(conversation((await document.read()).value)), chunks, arrived)
        finally:
            arrived.set()

    producer = asyncio.create_task(produce())
    try:
        sent, is_last = 0, False
        while not is_last:
            with suppress(TimeoutError):
                await asyncio.wait_for(arrived.wait(), HEARTBEAT_S)
            arrived.clear()
            batch, sent, is_last = chunks[sent:], len(chunks), producer.done()
            if not await send("append_reply", chunks=encode(batch)):
                return False
            await asyncio.wait([producer], timeout=BATCH_S)
        if (error := producer.result()) is not None:
            return await send("fail_reply", error=error)
        approvals = [chunk["approvalId"] for chunk in chunks if chunk["type"] == "tool-approval-request"]
        return await send("finish_reply", compacted=encode(chunks), approvals=approvals)
    except Exception:
        await send("fail_reply", error=HIDDEN_ERROR)
        raise
    finally:
        producer.cancel()
        await asyncio.gather(producer, return_exceptions=True)


async def _collect(output: AsyncIterable[str | Chunk], chunks: list[Chunk], arrived: asyncio.Event) -> str | None:
    """Append a model's output to `chunks`, with each run of strings as one text part. Returns the text of an error chunk."""
    chunks.append({"type": "start-step"})
    text_id = ""
    async for item in output:
        if isinstance(item, str):
            if not text_id:
                text_id = f"text-{len(chunks)}"
                chunks.append({"type": "text-start", "id": text_id})
            chunks.append({"type": "text-delta", "id": text_id, "delta": item})
        elif item["type"] == "error":
            return str(item["errorText"])
        else:
            chunks += [{"type": "text-end", "id": text_id}, item] if text_id else [item]
            text_id = ""
        arrived.set()
    if text_id:
        chunks.append({"type": "text-end", "id": text_id})
    return None
