"""Runs the calls that transfer a file's chunks concurrently, within a `Window`, and yields their results in order.

Calls are retried independently, so one can overtake another. A leader of any release accepts chunks only in order: it rejects
a premature one with UPLOAD_LOST, but keeps the upload. Concurrent calls also compete for rate limits and bandwidth. If a call
may have failed because of the others, the transfer therefore goes back to it, and repeats it alone.

Invariant: no call outlives the generator, provided that the caller closes it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Generic, TypeVar

from cluster.errors import ClusterError, Overloaded, Unavailable, UploadLost
from cluster.foundation.window import WINDOW_BYTES_MAX, Window

T = TypeVar("T")
R = TypeVar("R")


@dataclass(slots=True)
class _Call(Generic[T, R]):
    """The call for one chunk. is_alone: whether no other call has been in flight at the same time."""

    chunk: T
    task: asyncio.Future[R]
    sent_ms: float
    is_alone: bool


def loop_ms() -> float:
    """Return the time of the running event loop."""
    return asyncio.get_running_loop().time() * 1000


def each_of(chunks: Iterable[T]) -> Callable[[], Awaitable[T | None]]:
    """Adapt an iterable for `pipelined`."""
    remaining = iter(chunks)

    async def next_chunk() -> T | None:
        return next(remaining, None)

    return next_chunk


def _reason_of(error: Exception) -> str:
    return error.reason if isinstance(error, ClusterError) else ""


async def pipelined(
    call: Callable[[T], Awaitable[R]],
    next_chunk: Callable[[], Awaitable[T | None]],
    chunk_bytes: int,
    round_trip_ms: float,
    *,
    bytes_max: Callable[[], int] = lambda: WINDOW_BYTES_MAX,
    reason_of: Callable[[Exception], str] = _reason_of,
) -> AsyncGenerator[R]:
    """Yield the result of `call`, which must be idempotent, for each chunk. Raises the errors of `call` and `next_chunk`.

    next_chunk: returns None whenever no chunk is left.
    round_trip_ms: the duration of a small call on the same path, or infinity. A faster call replaces it.
    bytes_max: returns the current limit on the bytes in flight. With 0, the calls are sequential.
    reason_of: returns the reason code of an error that `call` raises.
    """
    window = Window()
    calls: deque[_Call[T, R]] = deque()
    repeated: deque[T] = deque()
    setbacks = 0
    try:
        while True:
            while window.has_room(bytes_max() >> setbacks):
                chunk = repeated.popleft() if repeated else await next_chunk()
                if chunk is None:
                    break
                if calls:
                    calls[0].is_alone = False
                calls.append(_Call(chunk, asyncio.ensure_future(call(chunk)), loop_ms(), is_alone=not calls))
                window.note_sent(chunk_bytes, loop_ms())
            assert len(window) == len(calls), "the window has one chunk for each call"
            if not calls:
                return

            first_since_ms = loop_ms()
            try:
                result = await calls[0].task
            except Exception as error:
                if not _may_blame_others(calls[0], reason_of(error), first_since_ms):
                    raise
                repeated.extendleft(each.chunk for each in reversed(calls))
                await _drain(calls)
                window.restart()
                setbacks += 1  # halving the limit bounds the bytes that are sent in vain
                continue

            round_trip_ms = min(round_trip_ms, loop_ms() - calls.popleft().sent_ms)
            window.note_delivered(round_trip_ms, loop_ms())
            yield result
    finally:
        await _drain(calls, cancel=True)


async def _drain(calls: deque[_Call[T, R]], *, cancel: bool = False) -> None:
    """Wait for the calls to end, and drop them. A failed task would form a cycle with the frames that refer to it."""
    if cancel:
        for each in calls:
            each.task.cancel()
    await asyncio.gather(*(each.task for each in calls), return_exceptions=True)
    calls.clear()


def _may_blame_others(failed: _Call[T, R], reason: str, first_since_ms: float) -> bool:
    """Return whether a call might have succeeded alone. first_since_ms: when the last call before it had completed."""
    if failed.is_alone:
        return False
    if reason == Unavailable.reason:  # a timeout, which does not count if most of it passed while earlier calls progressed
        return first_since_ms - failed.sent_ms > loop_ms() - first_since_ms
    return reason in (UploadLost.reason, Overloaded.reason)
