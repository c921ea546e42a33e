"""What `moot dev` and simulated tests share: functions that answer documents of a node in this process."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from datetime import datetime
from typing import Protocol

import msgspec

from cluster.errors import ClusterError
from cluster.workers.functions import Ask


class AnsweringBackend(Protocol):
    """The part of a `Desk` that answers."""

    async def submitted(self, who: str, ask: Ask, payload: bytes) -> ClusterError | None:
        """Send an answer as the principal `who`. Returns the error with which it ended."""
        ...

    async def answer(self, who: str, ask: Ask, answer: bytes, since: datetime) -> ClusterError | None:
        """See TaskBackend."""
        return await self.submitted(who, ask, b'{"ask":%b,"value":%b}' % (msgspec.json.encode(ask.id), answer))

    async def refuse(self, who: str, ask: Ask, reason: str) -> ClusterError | None:
        """See TaskBackend."""
        return await self.submitted(who, ask, msgspec.json.encode({"ask": ask.id, "refused": reason}))

    def finish(self, ask: Ask) -> None:
        """See TaskBackend. There are no leases in memory."""
        return


class NodeTaskBackend(AnsweringBackend, Protocol):
    """The same, with a node that has the outcome at once."""

    def submit(self, who: str, ask: Ask, payload: bytes) -> ClusterError | None:
        """See `submitted`."""
        ...

    async def submitted(self, who: str, ask: Ask, payload: bytes) -> ClusterError | None:
        """See AnsweringDesk."""
        return self.submit(who, ask, payload)


def run_to_end(step: Awaitable[None], loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
    """Wait for a step in code that is not `async`, even if such code runs around it. loop: makes the event loop for it."""

    async def taken() -> None:
        await step

    def run() -> None:
        with asyncio.Runner(loop_factory=loop) as runner:
            runner.run(taken())

    if asyncio._get_running_loop() is None:
        run()
        return
    with ThreadPoolExecutor(1) as thread:
        thread.submit(copy_context().run, run).result()
