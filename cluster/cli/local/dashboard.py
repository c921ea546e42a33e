"""The dashboard of `moot up`, which is started on demand by socket activation.

An unused dashboard therefore costs only a socket. It exits with `moot up`.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator
from subprocess import DEVNULL

from cluster.cli.status.dashboard import KEY_VARIABLE, key_for, listening_at, url_of
from cluster.foundation.import_alias import PACKAGE
from cluster.tools.local.connections import access_to_local
from cluster.tools.local.local_cluster import LocalCluster, environment_of_children

PAUSE_S = 1.0
"""The delay before the dashboard process may be restarted."""


class LocalDashboard:
    """A listening socket that starts the dashboard process for a local cluster on the first connection.

    url: the URL of the dashboard.
    """

    def __init__(self, local: LocalCluster) -> None:
        self._folder = local.folder
        self._key = key_for(access_to_local(local))
        self._listening = listening_at(None)
        self.url = url_of(self._listening, self._key)

    @contextlib.asynccontextmanager
    async def serve_on_demand(self) -> AsyncIterator[None]:
        """Serve the dashboard on demand while the block runs."""
        serving = asyncio.create_task(self._serve())
        try:
            yield
        finally:
            serving.cancel()
            await asyncio.wait((serving,))
            self._listening.close()

    async def _serve(self) -> None:
        while True:
            await self._wait_for_connection()
            socket = self._listening.fileno()
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", PACKAGE, "dashboard", "--data", str(self._folder), "--socket", str(socket)),
                cwd=self._folder,
                env={**environment_of_children(), KEY_VARIABLE: self._key},
                pass_fds=(socket,),
                stdin=asyncio.subprocess.PIPE,
                stdout=DEVNULL,
                stderr=DEVNULL,
                start_new_session=True,
            )
            try:
                await process.wait()
            finally:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
            await asyncio.sleep(PAUSE_S)

    async def _wait_for_connection(self) -> None:
        """Wait for an incoming connection without accepting it, so that the dashboard process can."""
        loop = asyncio.get_running_loop()
        called = asyncio.Event()
        loop.add_reader(self._listening, called.set)
        try:
            await called.wait()
        finally:
            loop.remove_reader(self._listening)
