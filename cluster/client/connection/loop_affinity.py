"""Checks that a client is used only from the event loop that created it. The check runs before anything is sent.

asyncio is not thread-safe: a message sent from another thread would go out, but its response would not wake the right task.
"""

from __future__ import annotations

import asyncio
import threading
from typing import Any

from cluster.client.connection.channel import check_process, generation
from cluster.errors import Applied, RejectedError


class WrongLoop(RejectedError, RuntimeError):
    """The client was used from a different event loop or thread than its own, so nothing was sent.

    This error is also a RuntimeError, which is what asyncio raises for such mistakes.
    applied: UNKNOWN if the caller was awaiting the result of an operation that had already been sent.
    """

    def __init__(self, message: str = "", *, applied: Applied = Applied.NO) -> None:
        super().__init__(message)
        self.applied = applied


class LoopAffinity:
    """A guard that binds a client to the event loop, thread and process in which it was created."""

    __slots__ = ("_generation", "_loop", "_thread")

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._thread = threading.get_ident()
        self._generation = generation()

    @property
    def is_forked(self) -> bool:
        """Whether the process has been forked since this guard was created."""
        return self._generation != generation()

    def check(self) -> None:
        """Raise WrongLoop or ForkedProcess if called from another loop, thread or process."""
        check_process(self._generation)
        running = asyncio._get_running_loop()
        if running is self._loop:
            return
        if running is not None:
            raise WrongLoop(
                "this client belongs to another event loop, so nothing was sent. Open a separate client in each event loop, "
                "or use asyncio.run_coroutine_threadsafe(..., loop). With pytest-asyncio, a fixture and the tests that use it "
                "need the same loop_scope"
            )
        # The client's own thread may use it while the loop is not running.
        if threading.get_ident() != self._thread:
            raise WrongLoop(
                "this client belongs to the event loop of another thread, so nothing was sent. Use moot.sync, which needs no "
                "event loop, or asyncio.run_coroutine_threadsafe(..., loop). FastAPI runs handlers and dependencies in threads "
                "unless they are `async def`"
            )


def check_answer(answer: asyncio.Future[Any], sent_in: int) -> None:
    """Raise WrongLoop if a result is awaited in another event loop, or ForkedProcess after a fork since `sent_in`."""
    check_process(sent_in)
    if answer.get_loop() is not asyncio._get_running_loop():
        raise WrongLoop("this answer must be awaited in the event loop that sent the message", applied=Applied.UNKNOWN)
