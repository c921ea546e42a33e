"""Runs the operations of unary calls, with retries.

All calls share one backend stream, with one submit per event-loop iteration. Retries stop at the caller's deadline. They are
safe: reads change nothing, and every write has an idempotency key, which the gateway generates if necessary. A write is retried
only while the document still retains its key, so a duplicate gets the original reply. An error that redirects the caller to
another gateway is returned immediately.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec

from cluster.errors import ClusterError, LeaderOutOfReach, NotLeader, OutcomeUnknown, Overloaded, StaleRoute, Unavailable
from cluster.foundation.session.client_writes import is_outcome
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.forgotten_keys import repeatable_ms
from cluster.foundation.session.identity import made_by_gateway
from cluster.foundation.session.operations import COMMAND_KINDS, Delta, Failure, Kind, Operation, Reply
from cluster.foundation.session.trace_context import Fields, traceparent_in
from cluster.router.backend import Backend
from cluster.router.grpc_errors import DEADLINE
from cluster.router.limits import Limits

BACKOFF_MIN_MS: Final = 5
BACKOFF_MAX_MS: Final = 500
UNKNOWN_ATTEMPTS_MAX: Final = 4
"""A retry normally recovers a lost reply. If the outcome stays unknown for this many attempts, the key has been evicted."""
DEADLINE_MARGIN_MS: Final = 10
"""Subtracted from the caller's deadline, so that a typed error arrives before the caller's own timeout."""

SWEEP_MS: Final = 50
"""The timer resolution for fast-path attempts. Their timeout is shortened by this much, but by no more than a tenth."""

_MISROUTED: Final = frozenset((NotLeader.reason, StaleRoute.reason))
_ADD: Final = Kind.ADD.value
_WRITES: Final = COMMAND_KINDS | {Kind.ADD}


class _FastPathAttempt(NamedTuple):
    """A fast-path attempt of a unary operation, which runs without an asyncio task.

    deadline: when it times out, by the event loop's clock.
    """

    operation: Operation
    answered: Callable[[Reply], None]
    deadline: float


class UnaryCalls:
    """The runner for unary operations, which batches them on one shared backend stream and retries transient failures."""

    def __init__(self, backend: Backend, limits: Limits, randomness: random.Random) -> None:
        self._limits = limits
        self._random = randomness
        self._stream = backend.open(self._deliver)
        self._waiting: dict[int, asyncio.Future[Reply]] = {}
        self._started: dict[int, _FastPathAttempt] = {}
        self._payload_bytes = 0
        """The payloads of the operations in `_started` and in `run`."""
        self._submitting: list[Operation] = []
        self._follow = self._stream.follow
        self._parents: dict[int, str] = {}
        self._sweeping = False
        """Whether the `_sweep` timer, which all attempts share, is running."""
        self._last_id = 0
        self._closed = False

    def traceparent_of(self, metadata: Fields) -> str:
        """The caller's `traceparent` to pass to `start` and `run`. Empty if there is none or tracing is off."""
        return "" if self._follow is None else traceparent_in(metadata)

    def start(
        self, operation: Operation, remaining_ms: float | None, answered: Callable[[Reply], None], parent: str = ""
    ) -> bool:
        """Start one attempt without a task. Returns False, without side effects, if too many operations are open.

        answered: called with the reply, or with a failure on timeout. To retry after a failure, pass the reply to `run`.
        parent: the caller's `traceparent`.
        """
        if self._closed or len(self._waiting) + len(self._started) >= self._limits.unary_open_max:
            return False
        if self._payload_bytes >= self._limits.unary_bytes_max:
            return False
        self._payload_bytes += len(operation.payload)
        loop = asyncio.get_running_loop()
        if not self._sweeping:
            self._sweeping = True
            loop.call_later(SWEEP_MS / 1000, self._sweep)
        self._submit_soon(operation, parent)
        allowed_ms = self._allowed_ms(remaining_ms)
        deadline = loop.time() + (allowed_ms - min(SWEEP_MS, allowed_ms / 10)) / 1000
        self._started[operation.id] = _FastPathAttempt(operation, answered, deadline)
        return True

    async def run(
        self,
        operation: Operation,
        remaining_ms: float | None,
        first: Reply | None = None,
        began: float | None = None,
        *,
        parent: str = "",
    ) -> Reply | Failure:
        """Return the operation's reply, or the last failure if it is permanent or time runs out. Each attempt gets a new ID.

        remaining_ms: the time until the caller's deadline, or None if it set no deadline.
        first: the reply to an attempt that `start` made.
        began: when that attempt started, by the event loop's clock.
        parent: the caller's `traceparent`.
        """
        size = len(operation.payload)
        if first is None and size and self._payload_bytes >= self._limits.unary_bytes_max:
            return failure_of(
                Overloaded("the unary calls in progress are too large", retry_after_ms=100, limit="unary_bytes_max")
            )
        self._payload_bytes += size
        try:
            return await self._retry(operation, remaining_ms, first, began, parent)
        finally:
            self._payload_bytes -= size

    async def _retry(
        self, operation: Operation, remaining_ms: float | None, first: Reply | None, began: float | None, parent: str
    ) -> Reply | Failure:
        loop = asyncio.get_running_loop()
        began = loop.time() if began is None else began
        deadline = (began if remaining_ms is None else loop.time()) + self._allowed_ms(remaining_ms) / 1000
        protected_until = began + repeatable_ms(operation.session) / 1000
        backoff_ms = BACKOFF_MIN_MS
        unknown_attempts = 0
        misrouted = False
        maybe_applied = False
        while True:
            try:
                if first is not None:
                    reply = first
                    first = None
                else:
                    async with asyncio.timeout_at(deadline):
                        reply = await self._attempt(operation, parent)
            except TimeoutError:
                return failure_of(self._out_of_time(operation))
            except Overloaded as error:
                return _with_applied(failure_of(error), maybe_applied=maybe_applied)
            failure = reply.failure
            if failure is None:
                return reply
            # the node has already retried an increment as far as is safe
            if DEADLINE in failure.details or operation.kind == _ADD:
                return failure
            maybe_applied = maybe_applied or (failure.applied == "unknown" and operation.kind in _WRITES)
            if failure.reason == OutcomeUnknown.reason:
                unknown_attempts += 1
                if unknown_attempts == UNKNOWN_ATTEMPTS_MAX or self._closed or "key" in failure.details:
                    return failure
            elif not failure.retryable:
                return _with_applied(failure, maybe_applied=maybe_applied and not is_outcome(failure))
            if failure.reason == LeaderOutOfReach.reason:
                return _with_applied(failure, maybe_applied=maybe_applied)
            repeatable_until = min(deadline, protected_until) if maybe_applied else deadline
            knows_leader = failure.reason in _MISROUTED and failure.details.get("leader")
            if knows_leader and not misrouted and loop.time() < repeatable_until:
                misrouted = True  # this node now knows the leader, so retry immediately
                continue
            wait_ms = max(failure.retry_after_ms, backoff_ms * (0.5 + self._random.random()))
            backoff_ms = min(2 * backoff_ms, BACKOFF_MAX_MS)
            if loop.time() + wait_ms / 1000 >= repeatable_until:
                return _with_applied(failure, maybe_applied=maybe_applied)
            await asyncio.sleep(wait_ms / 1000)

    def close(self) -> None:
        """End the backend stream. Operations in progress end with OutcomeUnknown."""
        self._closed = True
        self._stream.close()
        failure = failure_of(OutcomeUnknown("the gateway stopped before the operation completed"))
        self._deliver([Reply(identifier, failure=failure) for identifier in (*self._waiting, *self._started)])

    async def _attempt(self, operation: Operation, parent: str) -> Reply:
        if len(self._waiting) >= self._limits.unary_open_max:
            raise Overloaded("too many unary operations are in progress", retry_after_ms=100, limit="unary_open_max")
        self._submit_soon(operation, parent)
        identifier = operation.id
        future: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
        self._waiting[identifier] = future
        try:
            return await future
        finally:
            self._waiting.pop(identifier, None)

    def _allowed_ms(self, remaining_ms: float | None) -> float:
        return self._limits.unary_timeout_ms if remaining_ms is None else max(0.0, remaining_ms - DEADLINE_MARGIN_MS)

    def _submit_soon(self, operation: Operation, parent: str) -> None:
        """Assign a new ID, and queue the operation for this loop iteration's batch."""
        self._last_id += 1
        operation.id = self._last_id
        if not self._submitting:
            asyncio.get_running_loop().call_soon(self._submit)
        self._submitting.append(operation)
        if parent:
            self._parents[operation.id] = parent

    def _sweep(self) -> None:
        """Fail the fast-path attempts that have timed out."""
        self._sweeping = bool(self._started)
        if not self._sweeping:
            return
        loop = asyncio.get_running_loop()
        loop.call_later(SWEEP_MS / 1000, self._sweep)
        now = loop.time()
        for started in [each for each in self._started.values() if each.deadline <= now]:
            self._deliver([Reply(started.operation.id, failure=failure_of(self._out_of_time(started.operation)))])

    def _submit(self) -> None:
        batch = self._submitting
        self._submitting = []
        if self._parents and self._follow is not None:
            self._follow(self._parents)
            self._parents = {}
        self._stream.submit(batch)

    def _deliver(self, batch: list[Reply | Delta]) -> None:
        for event in batch:
            assert isinstance(event, Reply), "this stream has no watches"
            started = self._started.pop(event.id, None)
            if started is not None:
                self._payload_bytes -= len(started.operation.payload)
                started.answered(event)
                continue
            future = self._waiting.get(event.id)
            if future is not None and not future.done():
                future.set_result(event)

    @staticmethod
    def _out_of_time(operation: Operation) -> ClusterError:
        if operation.kind in _WRITES:
            once = operation.kind == _ADD or made_by_gateway(operation.session)
            advice = "read the document" if once else "retry with the same idempotency key"
            return OutcomeUnknown(f"deadline exceeded; {advice} to learn the outcome", deadline="exceeded")
        return Unavailable("deadline exceeded before the reply arrived", deadline="exceeded")


def _with_applied(failure: Failure, *, maybe_applied: bool) -> Failure:
    """Set `applied` to 'unknown' in the last failure if an earlier attempt may have executed."""
    return msgspec.structs.replace(failure, applied="unknown") if maybe_applied else failure
