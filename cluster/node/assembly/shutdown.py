"""The owner of the sockets, timers, threads and files of a node or router.

Invariant: a resource's step is added before the next `await`, and every step runs once, however the start or the shutdown ends.
A timer that outlives its node can end the process with a signal, which hides the exit code.
"""

from __future__ import annotations

import inspect
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager

from cluster.foundation.logs import log_event

Step = Callable[[], object]
"""A function or coroutine function that releases a resource."""
_log = logging.getLogger(__name__)


class Shutdown:
    """A stack of steps, which run in reverse order."""

    def __init__(self) -> None:
        self._steps = AsyncExitStack()
        self._has_failed = False

    def add(self, *steps: Step) -> None:
        """Add steps that run in any case."""
        for step in steps:
            self._steps.push_async_callback(self._run_step, step)

    def add_unless_failed(self, step: Step) -> None:
        """Add a step that is skipped after any failure, such as one that marks the shutdown clean."""

        def run_unless_failed() -> object:
            if self._has_failed:
                return None
            return step()

        self.add(run_unless_failed)

    async def run(self) -> None:
        """Run the remaining steps. Raises the last error, if any step fails."""
        await self._steps.aclose()

    @asynccontextmanager
    async def on_failure(self) -> AsyncIterator[None]:
        """Run the steps if the block fails or is cancelled. The block's error takes precedence over theirs."""
        try:
            yield
        except BaseException:
            self._has_failed = True
            try:
                await self.run()
            except Exception as error:
                _log.warning("cannot release all resources: %(why)s", log_event("release_failed", why=error))
            raise

    async def _run_step(self, step: Step) -> None:
        try:
            result = step()
            if inspect.isawaitable(result):
                await result
        except BaseException:
            self._has_failed = True
            raise
