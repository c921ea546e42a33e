"""`reply`, which streams a model's output into a `ChatDocument` under the document's lease."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Callable
from contextlib import suppress
from functools import partial
from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final

from cluster.ai.chat_document import MESSAGE_BYTES_MAX, TOO_LONG
from cluster.ai.chunks import Chunk, compact, decode, encode
from cluster.ai.messages import UIMessage, conversation, message_of
from cluster.workers.function_loop import run_in_pool, run_on

if TYPE_CHECKING:
    from cluster.client.client import Document
    from cluster.workers import Ask

BATCH_S: Final = 0.05
"""The minimum interval between two writes. Chunks that arrive in between share one."""
BATCH_BYTES_MAX: Final = 64 * 1024
"""A write has at most this size, or a single chunk, so that a burst stays below the limit on a message's payload."""
PREVIEW_BYTES_MAX: Final = 192 * 1024
"""Once the batches have this size, the worker saves space, so that they stay below the document's limit in a long reply."""
SAVING_BATCH_S: Final = 0.5
HEARTBEAT_S: Final = 1.0
"""The interval at which the lease is renewed while the model is silent. It also bounds the delay of a stop."""
HIDDEN_ERROR: Final = "An error occurred."
"""What viewers see of an exception, whose message may hold secrets."""


async def reply(ask: Ask, generate: Callable[[list[UIMessage]], AsyncIterable[str | Chunk]]) -> bool:
    """Write the reply that a chat document has asked for. Returns whether this call completed it.

    generate: receives the conversation, and yields text or UI message chunks. It is not called if another worker is writing the
    reply, and is cancelled if a user stops the reply. A chunk of the type `error` fails the reply with its `errorText`, and
    one of the type `abort` stops it. An exception fails the reply with a generic message, and propagates.
    """
    loop = asyncio.get_running_loop()
    return await run_in_pool(ask, lambda client: _write(client.document(*ask.document), generate, loop))


async def _write(
    document: Document, generate: Callable[[list[UIMessage]], AsyncIterable[str | Chunk]], model_loop: asyncio.AbstractEventLoop
) -> bool:
    """Claim a reply and write it. Only `generate` runs on `model_loop`, which it may block."""
    loop = asyncio.get_running_loop()
    attempt = (await document.send("claim_reply")).value
    if not attempt:
        return False
    row: dict[str, Any] = {}
    waiting: list[Chunk] = []
    stored: list[Chunk] = []
    arrived = asyncio.Event()

    async def send(channel: str, **parameters: Any) -> bool:
        return bool((await document.send(channel, {"attempt": attempt, **parameters})).value)

    def receive(line: str) -> None:
        waiting.extend(decode(line))
        arrived.set()

    async def collect(messages: list[UIMessage]) -> str | None:
        """Collect the model's output. Returns the error with which it ended early, which is empty if it was aborted."""
        async for chunk in _chunks(generate(messages)):
            if chunk["type"] in ("error", "abort"):
                return str(chunk.get("errorText") or HIDDEN_ERROR) if chunk["type"] == "error" else ""
            loop.call_soon_threadsafe(receive, encode([chunk]))  # the generator may change its objects later
            await asyncio.sleep(0)  # otherwise a generator that never awaits could not be stopped
        return None

    async def produce() -> str | None:
        try:
            view = (await document.read()).value
            row.update(view["messages"][view["reply"]])
            return await run_on(model_loop, partial(collect, conversation(view)))
        finally:
            arrived.set()

    async def abandon(error: str | None = None) -> bool:
        """End the reply early, unless the document has done so, and replace the batches that it kept with their stored form."""
        producer.cancel()
        if error is not None:
            await send("fail_reply", error=error)
        await send("finish_reply", compacted=encode(stored), approvals=[])
        return False

    producer = asyncio.create_task(produce())
    try:
        skipped: list[Chunk] = []
        sent_bytes = 0
        stored_bytes = 0
        while waiting or not producer.done():
            if not waiting:
                with suppress(TimeoutError):
                    async with asyncio.timeout(HEARTBEAT_S):
                        await arrived.wait()
            arrived.clear()

            batch = _take_batch(waiting)
            shown = batch
            longer = _stored_form(stored + batch)
            if is_saving := sent_bytes > PREVIEW_BYTES_MAX:
                shown = [chunk for chunk in batch if not _is_preview(chunk) and not _replaces_data(chunk, stored)]
                skipped = _stored_form(skipped + [chunk for chunk in batch if _replaces_data(chunk, stored)])
            stored_bytes += _bytes(_stored_form(batch))  # an upper bound, which saves encoding the whole reply each time
            if stored_bytes > MESSAGE_BYTES_MAX:
                stored_bytes = _bytes(longer)
            if max(_bytes(shown), stored_bytes) > MESSAGE_BYTES_MAX:  # the document can apply this limit only at the end
                return await abandon(TOO_LONG)
            sent_bytes += _bytes(shown)
            is_accepted = await send("append_reply", chunks=encode(shown))
            if is_accepted or any("toolCallId" in chunk for chunk in batch):  # a tool may have run since the stop
                stored = longer
            if not is_accepted:
                return await abandon()
            await asyncio.wait([producer], timeout=SAVING_BATCH_S if is_saving else BATCH_S)
        if skipped and not await send("append_reply", chunks=encode(skipped)):
            return await abandon()
        if (error := producer.result()) is not None:
            return await abandon(error)
        compacted = encode(stored)
        parts = message_of(row | {"content": row["content"] + compacted}, is_strict=True)["parts"]
        approvals = [part["approval"]["id"] for part in parts if part.get("state") == "approval-requested"]
        return await send("finish_reply", compacted=compacted, approvals=approvals)
    except Exception:
        await abandon(HIDDEN_ERROR)
        raise
    finally:
        producer.cancel()
        await asyncio.gather(producer, return_exceptions=True)


def _bytes(chunks: list[Chunk]) -> int:
    return len(encode(chunks).encode())


def _stored_form(chunks: list[Chunk]) -> list[Chunk]:
    return compact(chunk for chunk in chunks if not chunk.get("transient"))


def _is_preview(chunk: Chunk) -> bool:
    return bool(chunk.get("transient") or chunk.get("preliminary") or chunk["type"] == "tool-input-delta")


def _replaces_data(chunk: Chunk, stored: list[Chunk]) -> bool:
    is_named = chunk["type"].startswith("data-") and chunk.get("id") is not None
    return is_named and any((each["type"], each.get("id")) == (chunk["type"], chunk["id"]) for each in stored)


def _take_batch(waiting: list[Chunk]) -> list[Chunk]:
    """Remove the chunks of the next write from `waiting`, and return them."""
    chunks = compact(waiting)
    sizes = accumulate(_bytes([chunk]) for chunk in chunks)
    count = next((max(index, 1) for index, size in enumerate(sizes) if size > BATCH_BYTES_MAX), len(chunks))
    waiting[:] = chunks[count:]
    return chunks[:count]


async def _chunks(output: AsyncIterable[str | Chunk]) -> AsyncIterator[Chunk]:
    """Yield a model's output as chunks. Each run of strings is one text part, and the first new part begins a step."""
    runs = 0
    text_id = ""
    has_step = False
    async for item in output:
        kind = "text-delta" if isinstance(item, str) else item["type"]
        if not has_step and kind.startswith(("text-", "reasoning-", "tool-input-")):
            yield {"type": "start-step"}
            has_step = True
        has_step |= kind == "start-step"
        if isinstance(item, str):
            if not text_id:
                runs += 1
                text_id = f"moot-text-{runs}"
                yield {"type": "text-start", "id": text_id}
            yield {"type": "text-delta", "id": text_id, "delta": item}
            continue
        if text_id:
            yield {"type": "text-end", "id": text_id}
            text_id = ""
        yield item
    if text_id:
        yield {"type": "text-end", "id": text_id}
