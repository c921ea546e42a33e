"""Runs the functions of `cluster.workers` for what documents of a cluster ask.

    working = Working(functions, concurrency=50, told=print)
    working.serve(client, "shop", functions)      # for each space and principal
    await working.stop(grace_s=30)

Invariant: at most `concurrency` functions run at a time. Each question is under a lease while its function runs. When `stop`
returns, every question was answered, ended or given back.
"""

from __future__ import annotations

import asyncio
import math
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from functools import partial
from hashlib import blake2b
from typing import Any, Final

from cluster.client import traces
from cluster.client.asks import Ask as LeasedAsk
from cluster.client.client import Client
from cluster.errors import (
    AnsweredError,
    Applied,
    AskClosed,
    ClusterError,
    DocumentDeleted,
    HandlerRefused,
    OutcomeUnknown,
    RetryableError,
)
from cluster.session.forgotten_keys import KEPT_MS
from cluster.workers.attempts import Question, attempt
from cluster.workers.functions import Ask, Function

LEASE_SPARE: Final = timedelta(minutes=1)
"""A lease lasts so much longer than an attempt may take: for waiting until there is room, and for the answer."""
RETRY_S: Final = 0.2
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
AGAIN_S: Final = 5.0
"""Pause after a stream of questions was refused, and the longest one before an answer is repeated."""
_CLOSED: Final = (AskClosed, DocumentDeleted)
"""The questions of a document end with it."""


def _unix_ms() -> int:
    return time.time_ns() // 1_000_000


class Working:
    """See above. told: gets one text for each failure. clock_ms: Unix milliseconds. source: of randomness."""

    def __init__(
        self,
        concurrency: int,
        told: Callable[[str], None],
        clock_ms: Callable[[], int] = _unix_ms,
        source: random.Random | None = None,
    ) -> None:
        self.told = told
        self.clock_ms = clock_ms
        self.source = source or random.Random()
        self.concurrency = concurrency
        self.slots = asyncio.Semaphore(concurrency)
        self.stopping = False
        self._streams: list[asyncio.Task[None]] = []
        self._steps: set[asyncio.Task[None]] = set()

    def serve(self, client: Client, space: str, functions: Sequence[Function[..., Any]]) -> None:
        """Answer what documents of a space ask the principal of the client. functions: all those of that principal."""
        self._streams.append(asyncio.ensure_future(_Desk(self, client, space, functions).run()))

    @property
    def busy(self) -> bool:
        """Whether a function runs, or something is to be undone."""
        return bool(self._steps)

    def begin(self, step: Awaitable[None]) -> None:
        """Take a step that `stop` waits for."""
        task = asyncio.ensure_future(step)
        self._steps.add(task)
        task.add_done_callback(self._done)

    def _done(self, task: asyncio.Task[None]) -> None:
        self._steps.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self.told(f"a worker has failed: {error!r}")

    async def stop(self, grace_s: float) -> None:
        """Begin nothing more, let what runs end for some time, and give back the rest."""
        self.stopping = True
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + grace_s
        while self._steps and (left_s := ends_s - loop.time()) > 0:  # a step that fails may want another one
            await asyncio.wait(self._steps, timeout=left_s)
        for task in (*self._steps, *self._streams):
            task.cancel()
        await asyncio.gather(*self._steps, *self._streams, return_exceptions=True)


class _Desk:
    """The questions of one space to one principal. See `cluster.workers.attempts.Desk`."""

    def __init__(self, working: Working, client: Client, space: str, functions: Sequence[Function[..., Any]]) -> None:
        self._working = working
        self._client = client
        self._space = space
        self._functions = functions
        self._leased: dict[str, LeasedAsk] = {}
        self.told = working.told

    async def run(self) -> None:
        """Take questions until this is cancelled."""
        lease = max(function.timeout for function in self._functions) + LEASE_SPARE
        refused = ""
        while True:
            try:
                asked = self._client.asks(self._space, take=self._working.concurrency, lease=lease)
                async with aclosing(asked.__aiter__()) as questions:
                    async for leased in questions:
                        if self._working.stopping:
                            await asyncio.Event().wait()  # the end of the stream gives back what comes now
                        self._leased[leased.id] = leased
                        self._working.begin(self._work(leased, self.now() + LEASE_SPARE / 2))
            except ClusterError as error:
                if error.message != refused:  # it may last
                    refused = error.message
                    self.told(f"{self._functions[0].principal} gets no questions of {self._space}: {refused}")
            await asyncio.sleep(AGAIN_S)

    async def _work(self, leased: LeasedAsk, begins_before: datetime) -> None:
        async with self._working.slots:
            if self._working.stopping or self.now() > begins_before:
                self.give_back(_shown(leased), timedelta())
                return
            with traces.continued(leased.traceparent, space=self._space, handler=leased.handler):
                await attempt(self._functions, Question(_shown(leased), leased.request, leased.age), self)

    # -- what an attempt needs ---------------------------------------------------------------------------------------

    def now(self) -> datetime:
        """See Desk."""
        return _EPOCH + timedelta(milliseconds=self._working.clock_ms())

    def draw(self) -> float:
        """See Desk."""
        return self._working.source.random()

    async def answer(self, ask: Ask, answer: bytes) -> str:
        """See Desk."""
        try:
            if not await self._answer(ask, answer):  # undoing it might take back what the document counts on
                self.told(f"nobody knows any more whether {ask.document} took the answer to question {ask.id}: look there")
        except _CLOSED:
            why = "the question was closed"
        except HandlerRefused as refused:  # the question is open still
            why = refused.details.get("name") or refused.message
            await self.refuse(ask, why)
            return why
        except AnsweredError as error:
            why = "" if "kept" in error.details else error.message
        else:
            why = ""
        self._finish(ask)
        return why

    async def _answer(self, ask: Ask, answer: bytes) -> bool:
        """Returns whether it is known that the answer counts. Raises ClusterError if it does not."""
        give = partial(self._client.answer, ask.document.space, ask.document.key, ask.id, answer)
        if await self._insist(partial(give, idempotency_key=key_of(ask, answer))):
            return True
        # If it was refused, the question is open still, and each attempt would meet the same forgotten key.
        try:
            return await self._insist(partial(give, idempotency_key=key_of(ask, self._working.source.randbytes(16))))
        except _CLOSED:
            return False

    async def refuse(self, ask: Ask, reason: str) -> bool:
        """See Desk."""
        place = (ask.document.space, ask.document.key, ask.id)
        key = key_of(ask, f" {reason}".encode(errors="replace"))
        ended = True
        try:
            ended = await self._insist(partial(self._client.refuse, *place, reason, idempotency_key=key))
        except _CLOSED:
            ended = False
        except AnsweredError:
            pass  # the handler failed, and the question is over
        self._finish(ask)
        return ended

    async def _insist(self, call: Callable[[], Awaitable[object]]) -> bool:
        """Repeat a call until its outcome is known, however long the cluster is out of reach. Otherwise nobody would know
        whether to undo an answer. Returns False if the document may have got the call, and forgotten how it ended.
        Raises ClusterError.
        """
        pause_s = RETRY_S
        protected_until_ms = math.inf
        while True:
            began_ms = self._working.clock_ms()
            try:
                await call()
                return True
            except _CLOSED:
                if self._working.clock_ms() >= protected_until_ms:
                    return False  # the key may be new again, and an earlier call may have closed the question
                raise
            except (RetryableError, OutcomeUnknown) as error:
                if isinstance(error, OutcomeUnknown) and "key" in error.details:
                    return False
                if error.applied is Applied.UNKNOWN:
                    protected_until_ms = min(protected_until_ms, began_ms + KEPT_MS)
                await asyncio.sleep(max(pause_s, error.retry_after_ms / 1000))
                pause_s = min(2 * pause_s, AGAIN_S)

    def _finish(self, ask: Ask) -> None:
        leased = self._leased.pop(ask.id, None)
        if leased is not None and not self._working.stopping:  # then others would come in its place
            leased.release()

    def give_back(self, ask: Ask, after: timedelta) -> None:
        """See Desk."""
        leased = self._leased.pop(ask.id, None)
        if leased is not None:
            leased.release(after)

    def later(self, after: timedelta, step: Callable[[], Awaitable[None]]) -> None:
        """See Desk."""

        async def taken() -> None:
            await asyncio.sleep(after.total_seconds())
            async with self._working.slots:
                await step()

        self._working.begin(taken())


def key_of(ask: Ask, answer: bytes) -> str:
    """The idempotency key of an answer. Equal answers have the same one, also those of two workers. So the second one gets the
    outcome of the first one: it counts, too.
    """
    return blake2b(ask.id.encode() + answer, digest_size=24).hexdigest()


def _shown(leased: LeasedAsk) -> Ask:
    return Ask(leased.id, leased.document, leased.deadline, leased.attempt)
