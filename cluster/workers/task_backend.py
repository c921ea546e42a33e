"""`TaskBackend`: the interface between a worker's logic and its source of asks, time and randomness.

The same logic runs beside a cluster, in `moot dev`, and in tests with simulated time.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from datetime import datetime, timedelta
from typing import Any, Protocol

from cluster.errors import ClusterError
from cluster.workers.functions import Ask
from cluster.workers.ledger import Ledger

Step = Callable[[], Awaitable[None]]


class TaskBackend(Protocol):
    """The source of asks and the destination of answers. ledger: the asks that this desk is working on."""

    ledger: Ledger

    def now(self) -> datetime:
        """The clock for the deadlines of asks."""
        ...

    def draw(self) -> float:
        """A random number in [0, 1)."""
        ...

    async def answer(self, who: str, ask: Ask, answer: bytes, since: datetime) -> ClusterError | None:
        """Send an answer as the principal `who`, and return the error with which it ended.

        since: the earliest time at which another worker may have sent the same answer.
        The error is OutcomeUnknown only if the document can no longer tell whether it took the answer.
        """
        ...

    async def refuse(self, who: str, ask: Ask, reason: str) -> ClusterError | None:
        """End an ask without an answer. The result is as for `answer`."""
        ...

    def give_back(self, ask: Ask, after: timedelta) -> None:
        """Release an ask that is still open, so that it is handed out again after this time."""
        ...

    def finish(self, ask: Ask) -> None:
        """Release an ask that is closed."""
        ...

    def later(self, after: timedelta, step: Step) -> None:
        """Run a step after this time. It occupies no slot until then."""
        ...

    def when_done(self, thread: Future[Any], step: Step) -> None:
        """Run a step when a thread has finished, which may be never. It occupies no slot until then."""
        ...

    def told(self, text: str) -> None:
        """Report a failure to the operator of the worker."""
        ...
