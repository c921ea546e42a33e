"""Task backends for a node in the same process, shared by `moot dev` and simulated tests."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from datetime import datetime, timedelta
from typing import Any, Protocol

import msgspec

from cluster.errors import ClusterError
from cluster.workers.calls import call
from cluster.workers.functions import Ask


class AnsweringBackend(Protocol):
    """A partial `TaskBackend` for an in-process node, which implements `answer` and `refuse` on top of `submitted`."""

    async def submitted(self, who: str, ask: Ask, payload: bytes) -> ClusterError | None:
        """Send an answer as the principal `who`. Returns the resulting error, if any."""
        ...

    async def call(self, function: Callable[..., Any], arguments: tuple[Any, ...], limit: timedelta) -> Any:
        """See TaskBackend."""
        return await call(function, arguments, limit)

    async def answer(self, who: str, ask: Ask, answer: bytes, since: datetime) -> ClusterError | None:
        """See TaskBackend."""
        return await self.submitted(who, ask, b'{"ask":%b,"value":%b}' % (msgspec.json.encode(ask.id), answer))

    async def refuse(self, who: str, ask: Ask, reason: str) -> ClusterError | None:
        """See TaskBackend."""
        return await self.submitted(who, ask, msgspec.json.encode({"ask": ask.id, "refused": reason}))

    def finish(self, ask: Ask) -> None:
        """See TaskBackend. In-process backends have no leases."""
        return


class NodeTaskBackend(AnsweringBackend, Protocol):
    """A partial `TaskBackend` for an in-process node that executes a submitted answer synchronously."""

    def submit(self, who: str, ask: Ask, payload: bytes) -> ClusterError | None:
        """The synchronous form of `submitted`."""
        ...

    async def submitted(self, who: str, ask: Ask, payload: bytes) -> ClusterError | None:
        """See AnsweringBackend."""
        return self.submit(who, ask, payload)


def run_to_end(step: Awaitable[None], loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
    """Run a step from synchronous code, even inside a running event loop. loop: creates the event loop for the step."""

    async def run_step() -> None:
        await step

    def run() -> None:
        with asyncio.Runner(loop_factory=loop) as runner:
            runner.run(run_step())

    if asyncio._get_running_loop() is None:
        run()
        return
    with ThreadPoolExecutor(1) as thread:
        thread.submit(copy_context().run, run).result()
