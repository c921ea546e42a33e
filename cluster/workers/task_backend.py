"""`TaskBackend`: the interface between a worker's logic and its source of asks, time and randomness.

It lets the same logic run against a cluster, in `moot dev`, and in tests with simulated time.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Protocol

from cluster.errors import ClusterError
from cluster.workers.functions import Ask
from cluster.workers.ledger import Ledger

if TYPE_CHECKING:
    from cluster.client import Client

Step = Callable[[], Awaitable[None]]


class TaskBackend(Protocol):
    """The interface through which a worker completes or releases asks, schedules work and reads the time.

    ledger: the asks in progress.
    """

    ledger: Ledger

    def now(self) -> datetime:
        """The current time, for comparison with the deadlines of asks."""
        ...

    def draw(self) -> float:
        """A random number in [0, 1)."""
        ...

    def client(self, who: str) -> Client:
        """Return a client that acts as the principal `who`, for `Ask.client`."""
        ...

    async def call(self, function: Callable[..., Any], arguments: tuple[Any, ...], limit: timedelta) -> Any:
        """Call a worker function or its `undo`. See `calls.call`."""
        ...

    async def answer(self, who: str, ask: Ask, answer: bytes, since: datetime) -> ClusterError | None:
        """Send an answer as the principal `who`, and return the resulting error, if any.

        since: the earliest time at which another worker may have sent the same answer.
        The error is OutcomeUnknown only if the document can no longer determine whether it consumed the answer.
        """
        ...

    async def refuse(self, who: str, ask: Ask, reason: str) -> ClusterError | None:
        """Close an ask without an answer. The result is as for `answer`."""
        ...

    def give_back(self, ask: Ask, after: timedelta) -> None:
        """Release an ask that is still open, so that it is dispatched again after this delay."""
        ...

    def finish(self, ask: Ask) -> None:
        """Release an ask that is closed."""
        ...

    def later(self, after: timedelta, step: Step) -> None:
        """Run a step after this delay. It occupies no concurrency slot until then."""
        ...

    def when_done(self, thread: Future[Any], step: Step) -> None:
        """Run a step when a thread finishes, which may never happen. It occupies no concurrency slot until then."""
        ...

    def report(self, text: str) -> None:
        """Report a failure to the operator of the worker."""
        ...
