"""`ModelOutput`, which collects a model's chunks and detects that the model has fallen silent or ended early.

js/model_output.js is its equivalent in JavaScript.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterable, AsyncIterator, Callable
from contextlib import suppress
from datetime import timedelta
from typing import Final

from cluster.ai.chunks import Chunk, decode, encode
from cluster.ai.parts import Part

SILENCE: Final = timedelta(minutes=1)
"""The default limit on a model's silence. It allows for a cold start, and is far below a worker's `timeout`."""
HIDDEN_ERROR: Final = "An error occurred."
"""What viewers see of an exception, whose message may hold secrets."""
SILENT: Final = "The model stopped responding."
ENDED_EARLY: Final = "The model's reply ended early."
FINISH_ERRORS: Final = {
    "length": "The reply reached the model's length limit.",
    "content-filter": "The model's content filter ended the reply.",
    "error": ENDED_EARLY,
    "other": ENDED_EARLY,  # the AI SDK's reason for a stream that closes without one
}
"""The error for each `finishReason` of an incomplete reply."""


class ModelOutput:
    """A model's chunks on their way to the loop that writes them. Only `collect` may run on another loop.

    waiting: the chunks that have not been written yet.
    arrived: set whenever a chunk joins them.
    """

    def __init__(self, silence: timedelta) -> None:
        self.waiting: list[Chunk] = []
        self.arrived = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._silence_s = silence.total_seconds()
        self._heard_at = math.inf

    async def collect(self, generate: Callable[[], AsyncIterable[str | Chunk]]) -> str | None:
        """Collect what a model yields. Returns the error with which it ended early, which is empty if it was aborted."""
        reason = ""
        async for chunk in _chunks(generate()):
            if chunk["type"] == "error":
                return str(chunk.get("errorText") or HIDDEN_ERROR)
            if chunk["type"] == "abort":
                return ""
            if chunk["type"] == "finish":
                reason = chunk.get("finishReason", "")
            self._loop.call_soon_threadsafe(self._receive, encode([chunk]))  # the generator may change its objects later
            await asyncio.sleep(0)  # otherwise a generator that never awaits could not be stopped
        return FINISH_ERRORS.get(reason)

    async def wait(self, timeout_s: float) -> None:
        """Wait until a chunk is waiting, `arrived` is set or the time is up."""
        if not self.waiting:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self.arrived.wait()
        self.arrived.clear()

    def expect_chunk(self) -> None:
        """Measure the model's silence from now on."""
        self._heard_at = _now()

    def take_timeout(self) -> bool:
        """Return whether the next chunk is overdue. If so, only a chunk starts the measurement again."""
        if self.waiting or _now() - self._heard_at < self._silence_s:
            return False
        self._heard_at = math.inf
        return True

    def _receive(self, line: str) -> None:
        self.waiting.extend(decode(line))
        self.expect_chunk()
        self.arrived.set()


def is_running(part: Part) -> bool:
    """Whether a part is a tool call that may run and has no final result. The model is silent until it has one."""
    if part.get("state") == "approval-responded":
        return bool(part["approval"]["approved"])
    return part.get("state") == "input-available" or bool(part.get("preliminary"))


def _now() -> float:
    return asyncio.get_running_loop().time()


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
