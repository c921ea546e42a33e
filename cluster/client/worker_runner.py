"""Runs worker functions (`cluster.workers`) to answer the asks from a cluster's documents.

    working = WorkerPool(concurrency=50, report=print)
    working.serve(client, "shop", functions)      # for each space and principal
    await working.stop(grace_s=30)

Invariant: at most `concurrency` functions run at a time, not counting threads that have exceeded their timeout. Each ask is
leased while its function runs. When `stop` returns, every ask has been answered, refused or released.
"""

from __future__ import annotations

import asyncio
import math
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from functools import partial
from hashlib import blake2b
from typing import Any, Final

from cluster.client import traces
from cluster.client.asks import Ask as LeasedAsk
from cluster.client.asks import Asks
from cluster.client.client import Client
from cluster.client.failures import is_inconclusive
from cluster.client.worker_slots import Slots
from cluster.errors import Applied, AskClosed, ClusterError, OutcomeUnknown
from cluster.foundation.session.forgotten_keys import KEPT_MS
from cluster.workers.attempts import DispatchedAsk, attempt
from cluster.workers.calls import call
from cluster.workers.delivery import CLOSED, AnswerResult, answer_result
from cluster.workers.function_loop import FunctionLoop
from cluster.workers.functions import Ask, Function
from cluster.workers.ledger import Ledger
from cluster.workers.task_backend import Step

LEASE_SPARE: Final = timedelta(minutes=1)
"""The margin that a lease adds to a function's timeout, to cover waiting for a free slot and submitting the answer."""
BLOCKED_S: Final = 10.0
"""An ask is left to other workers if the functions' event loop does not respond for this long."""
RETRY_S: Final = 0.2
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
AGAIN_S: Final = 5.0
"""The delay before reopening a rejected stream of asks, and the maximum backoff for retrying an answer."""


def _unix_ms() -> int:
    return time.time_ns() // 1_000_000


class WorkerPool:
    """A worker pool that runs functions for asks with bounded concurrency.

    report: called with a message for each failure.
    clock_ms: a clock in Unix milliseconds.
    source: the random number generator.
    """

    def __init__(
        self,
        concurrency: int,
        report: Callable[[str], None],
        clock_ms: Callable[[], int] = _unix_ms,
        source: random.Random | None = None,
    ) -> None:
        self.report = report
        self.clock_ms = clock_ms
        self.source = source or random.Random()
        self.concurrency = concurrency
        self.slots = Slots(concurrency)
        self.stopping = False
        self._streams: list[asyncio.Task[None]] = []
        self._ledgers: list[Ledger] = []
        self._steps: set[asyncio.Task[None]] = set()

    def serve(
        self, client: Client, space: str, functions: Sequence[Function[..., Any]], loop: FunctionLoop | None = None
    ) -> None:
        """Start answering a space's asks to the client's principal.

        `functions` must include all functions of that principal.
        loop: the event loop on which they run. By default it is the pool's, and a function that blocks it loses its lease.
        """
        backend = _TaskBackend(self, client, space, functions, loop)
        self._ledgers.append(backend.ledger)
        self._streams.append(asyncio.ensure_future(backend.run()))

    @property
    def busy(self) -> bool:
        """Whether a function is running or an undo is pending."""
        return bool(self._steps)

    def begin(self, step: Awaitable[None]) -> None:
        """Start a background task that `stop` waits for."""
        task = asyncio.ensure_future(step)
        self._steps.add(task)
        task.add_done_callback(self._on_step_done)

    def _on_step_done(self, task: asyncio.Task[None]) -> None:
        self._steps.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self.report(f"a worker has failed: {error!r}")

    async def stop(self, grace_s: float) -> None:
        """Stop accepting asks, wait up to `grace_s` seconds for running work, and release the remaining asks."""
        self.stopping = True
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + grace_s
        while self._steps and (left_s := ends_s - loop.time()) > 0:  # a failing task may start another
            await asyncio.wait(self._steps, timeout=left_s)
        for entry in [entry for ledger in self._ledgers for entry in ledger.entries.values()]:
            self.report(f"the worker stops with unfinished work for ask {entry.ask.id} of {entry.ask.document}")
        for task in (*self._steps, *self._streams):
            task.cancel()
        await asyncio.gather(*self._steps, *self._streams, return_exceptions=True)


class _TaskBackend:
    """The `TaskBackend` that leases and answers one principal's asks in one space through a client."""

    def __init__(
        self,
        working: WorkerPool,
        client: Client,
        space: str,
        functions: Sequence[Function[..., Any]],
        loop: FunctionLoop | None = None,
    ) -> None:
        self._working = working
        self._client = client
        self._space = space
        self._functions = functions
        self._loop = loop
        self._is_blocked = False
        self._leased: dict[str, LeasedAsk] = {}
        self.ledger = Ledger()
        self.report = working.report

    async def run(self) -> None:
        """Receive and dispatch asks until cancelled."""
        timeout = max(function.timeout for function in self._functions)
        lease = timeout + LEASE_SPARE
        refused = ""
        while True:
            try:
                asked = self._client.asks(self._space, take=self._working.concurrency, lease=lease, undoes=True)
                async with aclosing(asked.__aiter__()) as questions:
                    async for leased in questions:
                        if self._working.stopping:
                            continue  # closing the stream releases it
                        if self._is_blocked and not await self._is_useful():
                            break
                        self._leased[leased.id] = leased
                        # An ask that needs many slots must be able to outwait the attempts that hold them.
                        patience = LEASE_SPARE / 2 + (timeout if leased._lost else timedelta())
                        self._working.begin(self._work(asked, leased, self.now() + patience))
            except ClusterError as error:
                if error.message != refused:  # report a persistent error only once
                    refused = error.message
                    self.report(f"{self._functions[0].principal} cannot receive asks from {self._space}: {refused}")
            await asyncio.sleep(AGAIN_S)
            await self._can_start(None)

    async def _can_start(self, timeout_s: float | None) -> bool:
        """Return whether the functions' event loop responds within this time."""
        self._is_blocked = self._loop is not None and not await self._loop.responds(timeout_s)
        return not self._is_blocked

    async def _is_useful(self) -> bool:
        """Return whether the stream has a lease to keep, or its asks can start. A stuck process must not attract asks."""
        return any(entry.running for entry in self.ledger.entries.values()) or await self._can_start(RETRY_S)

    async def _work(self, stream: Asks, leased: LeasedAsk, begins_before: datetime) -> None:
        ask = _to_ask(leased)
        question = DispatchedAsk(ask, leased.request, leased.age, leased._lost, leased._interrupted)
        entry = self.ledger.acquire(ask)  # an earlier attempt may close the ask while this one waits for a slot

        try:
            if entry.running:
                return  # waiting for a slot could end in releasing the lease, which the running attempt needs
            async with self._working.slots.hold(0 if question.has_crashed else question.lost):
                if not await self._can_start(BLOCKED_S) or self._working.stopping or self.now() > begins_before:
                    self.give_back(ask, timedelta())
                    return
                if ask.attempt > 1 and not question.has_crashed:  # a first attempt saves the round trip
                    await stream._announce(leased)
                with traces.continue_trace(leased.traceparent, space=self._space, handler=leased.handler):
                    await attempt(self._functions, question, self)
        finally:
            self.ledger.release(ask)

    # -- TaskBackend -------------------------------------------------------------------------------------------------

    def now(self) -> datetime:
        """See TaskBackend."""
        return _EPOCH + timedelta(milliseconds=self._working.clock_ms())

    def draw(self) -> float:
        """See TaskBackend."""
        return self._working.source.random()

    def client(self, who: str) -> Client:
        """See TaskBackend."""
        return self._client if self._loop is None else self._loop.client

    async def call(self, function: Callable[..., Any], arguments: tuple[Any, ...], limit: timedelta) -> Any:
        """See TaskBackend."""
        if self._loop is None:
            return await call(function, arguments, limit)
        return await self._loop.call(self._client, function, arguments, limit)

    async def answer(self, who: str, ask: Ask, answer: bytes, since: datetime) -> ClusterError | None:
        """See TaskBackend."""
        give = partial(self._client.answer, ask.document.space, ask.document.key, ask.id, answer)
        overdue = self.now() - since >= timedelta(milliseconds=KEPT_MS)
        error = await self._insist(partial(give, idempotency_key=key_of(ask, answer)))
        if isinstance(error, OutcomeUnknown):
            # If the answer was refused, the ask is still open, and every retry with the same key would be OutcomeUnknown again.
            again = await self._insist(partial(give, idempotency_key=key_of(ask, self._working.source.randbytes(16))))
            return error if isinstance(again, CLOSED) else again
        if isinstance(error, AskClosed) and overdue:
            return OutcomeUnknown("another worker may have given the same answer, and its key has expired")
        return error

    async def refuse(self, who: str, ask: Ask, reason: str) -> ClusterError | None:
        """See TaskBackend."""
        target = (ask.document.space, ask.document.key, ask.id)
        key = key_of(ask, f" {reason}".encode())
        return await self._insist(partial(self._client.refuse, *target, reason, idempotency_key=key))

    async def _insist(self, call: Callable[[], Awaitable[object]]) -> ClusterError | None:
        """Retry a call until its outcome is known, however long that takes, because it determines whether to undo the answer.

        Returns the call's error, which is OutcomeUnknown if the document may have executed the call but no longer has its
        result.
        """
        pause_s = RETRY_S
        protected_until_ms = math.inf
        while True:
            began_ms = self._working.clock_ms()
            try:
                await call()
                return None
            except CLOSED as error:
                if self._working.clock_ms() >= protected_until_ms:
                    return OutcomeUnknown(
                        "the idempotency key may have expired, and an earlier attempt may have closed the ask"
                    )
                return error
            except ClusterError as error:
                if isinstance(error, OutcomeUnknown) and "key" in error.details:
                    return error
                # A rejection such as an expired token does not resolve an earlier attempt whose outcome is unknown.
                in_doubt = protected_until_ms < math.inf and answer_result(error) is AnswerResult.UNDECIDED
                if not (in_doubt or is_inconclusive(error)):
                    return error
                if error.applied is Applied.UNKNOWN:
                    protected_until_ms = min(protected_until_ms, began_ms + KEPT_MS)
                await asyncio.sleep(max(pause_s, error.retry_after_ms / 1000))
                pause_s = min(2 * pause_s, AGAIN_S)

    def give_back(self, ask: Ask, after: timedelta) -> None:
        """See TaskBackend."""
        leased = self._leased.pop(ask.id, None)
        if leased is not None:
            leased.release(after)

    def finish(self, ask: Ask) -> None:
        """See TaskBackend."""
        leased = self._leased.pop(ask.id, None)
        if leased is not None and not self._working.stopping:  # releasing it during shutdown would trigger new deliveries
            leased.release()

    def later(self, after: timedelta, step: Step) -> None:
        """See TaskBackend."""
        self._working.begin(self._after(partial(asyncio.sleep, after.total_seconds()), step))

    def when_done(self, thread: Future[Any], step: Step) -> None:
        """See TaskBackend."""
        self._working.begin(self._after(partial(asyncio.wrap_future, thread), step))

    async def _after(self, wait: Callable[[], Awaitable[object]], step: Step) -> None:
        await wait()
        async with self._working.slots.hold():
            await step()


def key_of(ask: Ask, answer: bytes) -> str:
    """Derive the idempotency key of an answer from its content.

    Equal answers share a key even across workers, so the second worker receives the first one's outcome as its own.
    """
    return blake2b(ask.id.encode() + answer, digest_size=24).hexdigest()


def _to_ask(leased: LeasedAsk) -> Ask:
    return Ask(leased.id, leased.document, leased.deadline, leased.attempt)
