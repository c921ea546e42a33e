"""Runs translations outside the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from cluster.router.grpc.typed.scheduling import FairQueue

T = TypeVar("T")


class FairThread:
    """A thread that runs jobs in the order of a `FairQueue`. It starts with its first job."""

    def __init__(self) -> None:
        self._queue: FairQueue[asyncio.Event] = FairQueue()
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="typed gRPC")

    async def run(self, space: str, key: str, work: Callable[[], T], size: int = 0) -> T:
        """Run `work` in the document's turn. Raises Overloaded if the queue has no room for `size` bytes."""
        turn = asyncio.Event()
        self._queue.add(space, key, turn, size)
        try:
            if self._queue.first is not turn:
                await turn.wait()
            assert self._queue.first is turn, "a job stays first until it is removed"
            return await asyncio.get_running_loop().run_in_executor(self._executor, work)
        finally:
            self._queue.remove(space, key, turn)
            if following := self._queue.first:
                following.set()

    def close(self) -> None:
        """Wait for the running job, and end the thread."""
        self._executor.shutdown(cancel_futures=True)
