"""The base class of the workloads that run against a live cluster."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from contextlib import AsyncExitStack
from typing import Self

from chaos.live.processes import LiveCluster, turned
from chaos.live.tasks import Work, end
from cluster.client import Client
from cluster.foundation.session.client_events import Settings


class LiveWorkload(ABC):
    """A base class for workloads, which owns their clients and tasks for the duration of an `async with` block.

    Entering calls `_begin`. Leaving cancels all tasks and then closes all clients, even if `_begin` failed.
    """

    def __init__(self, live: LiveCluster) -> None:
        self._live = live
        self._stack = AsyncExitStack()
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Self:
        try:
            await self._begin()
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def __aexit__(self, *error: object) -> None:
        await end(self._tasks)
        await self._stack.aclose()

    @abstractmethod
    async def _begin(self) -> None:
        """Connect the clients, and start their tasks."""

    async def _connect(self, principal: str, settings: Settings, first: int = 0) -> Client:
        """Connect a new client, to the routers if there are any. `first` is the index of the node to try first."""
        nodes = turned(self._live.gateways, first)
        return await self._stack.enter_async_context(self._live.client(*nodes, principal=principal, settings=settings))

    def _start(self, work: Work) -> asyncio.Task[None]:
        self._tasks.append(asyncio.create_task(work))
        return self._tasks[-1]

    def raise_errors(self) -> None:
        """Raise the error that has ended a task, if there is one."""
        for task in self._tasks:
            if task.done():
                task.result()
