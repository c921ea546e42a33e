"""A helper that runs a dashboard in the test's event loop."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any

from cluster.tools.dashboard.actions import Actions
from cluster.tools.dashboard.server import DashboardServer
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.status.status import Processes
from tests.tools.devserver.serving import Server, served, streaming


class Dashboard(Server):
    """A running dashboard."""

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/"

    async def ask(self, path: str) -> Any:
        """The answer to a call."""
        return (await self.get(f"/api/{path}")).json

    async def until(self, name: str, wanted: Callable[[Any], bool] = lambda data: True) -> Any:
        """The data of the first event of this name that `wanted` accepts."""
        async with streaming(self, "/api/live") as stream:
            return await stream.until(name, wanted)


@asynccontextmanager
async def dashboard(
    places: Callable[[], Sequence[NodeRoute]], local: Processes | None = None, key: str = "", actions: Actions | None = None
) -> AsyncIterator[Dashboard]:
    """Run the server."""
    async with served(DashboardServer(places, local, key, actions).serve) as port:
        yield Dashboard(port)
