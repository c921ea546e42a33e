"""`reply`, which streams a model's output into a `ChatDocument` under the document's lease."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterable, Callable
from datetime import timedelta
from functools import partial
from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from cluster.ai.chat_document import MESSAGE_BYTES_MAX, TOO_LONG
from cluster.ai.chunks import Chunk, compact, encode
from cluster.ai.messages import UIMessage, conversation, message_of
from cluster.ai.model_output import HIDDEN_ERROR, SILENCE, SILENT, ModelOutput, is_running
from cluster.ai.parts import Part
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

Generate: TypeAlias = Callable[[list[UIMessage]], AsyncIterable[str | Chunk]]


async def reply(ask: Ask, generate: Generate, *, silence: timedelta = SILENCE) -> bool:
    """Write the reply that a chat document has asked for. Returns whether this call completed it.

    generate: receives the conversation, and yields text or UI message chunks. It is not called if another worker is writing the
    reply, and is cancelled if a user stops the reply. A chunk of the type `error` fails the reply with its `errorText`, and
    one of the type `abort` stops it. An exception fails the reply with a generic message, and propagates. The reply also fails
    if the last `finish` chunk has the `finishReason` `length`, `content-filter`, `error` or `other`.
    silence: the reply fails if `generate` yields nothing for this long, unless a tool call is waiting for its result.
    """
    if silence <= timedelta():
        raise ValueError("`silence` must be positive")
    loop = asyncio.get_running_loop()
    return await run_in_pool(ask, lambda client: _write(client.document(*ask.document), generate, loop, silence))


async def _write(document: Document, generate: Generate, model_loop: asyncio.AbstractEventLoop, silence: timedelta) -> bool:
    """Claim a reply and write it. Only `generate` runs on `model_loop`, which it may block."""
    attempt = (await document.send("claim_reply")).value
    if not attempt:
        return False
    row: dict[str, Any] = {}
    stored: list[Chunk] = []
    output = ModelOutput(silence)

    async def send(channel: str, **parameters: Any) -> bool:
        return bool((await document.send(channel, {"attempt": attempt, **parameters})).value)

    async def produce() -> str | None:
        try:
            view = (await document.read()).value
            row.update(view["messages"][view["reply"]])
            messages = conversation(view)
            output.expect_chunk()
            return await run_on(model_loop, partial(output.collect, partial(generate, messages)))
        finally:
            output.arrived.set()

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
        while output.waiting or not producer.done():
            if output.take_timeout() and not any(map(is_running, _parts(row, stored))):
                return await abandon(SILENT)
            await output.wait(HEARTBEAT_S)

            batch = _take_batch(output.waiting)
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
        approvals = [part["approval"]["id"] for part in _parts(row, stored) if part.get("state") == "approval-requested"]
        return await send("finish_reply", compacted=encode(stored), approvals=approvals)
    except Exception:
        await abandon(HIDDEN_ERROR)
        raise
    finally:
        producer.cancel()
        await asyncio.gather(producer, return_exceptions=True)


def _parts(row: dict[str, Any], stored: list[Chunk]) -> list[Part]:
    """Return the parts of a reply that these chunks continue. Raises `ValueError` if one is invalid."""
    parts: list[Part] = message_of(row | {"content": row["content"] + encode(stored)}, is_strict=True)["parts"]
    return parts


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
