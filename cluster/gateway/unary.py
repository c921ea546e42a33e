"""Runs the single operations of unary calls, and retries them.

All calls share one backend stream, with one submit in each iteration of the event loop. Retries end with the caller's deadline.
They are safe: every write has an idempotency key (the gateway makes one if the caller did not), and is repeated only while the
document remembers it, so a repeat gets the first answer; reads change nothing. A caller that should use another gateway gets
that error at once.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec

from cluster.errors import ClusterError, LeaderOutOfReach, NotLeader, OutcomeUnknown, Overloaded, StaleRoute, Unavailable
from cluster.gateway.backend import Backend
from cluster.gateway.grpc_errors import DEADLINE
from cluster.gateway.limits import Limits
from cluster.session.client_writes import is_outcome
from cluster.session.failures import failure_of
from cluster.session.forgotten_keys import repeatable_ms
from cluster.session.identity import made_by_gateway
from cluster.session.operations import COMMAND_KINDS, Delta, Failure, Kind, Operation, Reply
from cluster.session.trace_context import Fields, traceparent_in

BACKOFF_MIN_MS: Final = 5
BACKOFF_MAX_MS: Final = 500
UNKNOWN_ATTEMPTS_MAX: Final = 4
"""A repeat gets the answer that was lost. If that stays unknown, the document has forgotten the key."""
DEADLINE_MARGIN_MS: Final = 10
"""Subtracted from the caller's deadline, so that a typed error arrives before the caller's own timeout."""

SWEEP_MS: Final = 50
"""How late an attempt without a task may notice that its time is up. It gets so much less time, but no more than a tenth."""

_MISROUTED: Final = frozenset((NotLeader.reason, StaleRoute.reason))
_ADD: Final = Kind.ADD.value
_WRITES: Final = COMMAND_KINDS | {Kind.ADD}


class _Started(NamedTuple):
    """An attempt without a task. deadline: on the loop's clock."""

    operation: Operation
    answered: Callable[[Reply], None]
    deadline: float


class UnaryCalls:
    """Runs operations one by one over a shared backend stream."""

    def __init__(self, backend: Backend, limits: Limits, randomness: random.Random) -> None:
        self._limits = limits
        self._random = randomness
        self._stream = backend.open(self._deliver)
        self._waiting: dict[int, asyncio.Future[Reply]] = {}
        self._started: dict[int, _Started] = {}
        self._submitting: list[Operation] = []
        self._follow = self._stream.follow
        self._parents: dict[int, str] = {}
        self._sweeping = False
        """Whether the timer of `_sweep` runs: there is one for all attempts."""
        self._last_id = 0
        self._closed = False

    def traced(self, metadata: Fields) -> str:
        """The `traceparent` of a caller, for `start` and `run`; empty if it has none, or nobody wants it."""
        return "" if self._follow is None else traceparent_in(metadata)

    def start(
        self, operation: Operation, remaining_ms: float | None, answered: Callable[[Reply], None], parent: str = ""
    ) -> bool:
        """Make one attempt without a task. False: too many operations are open, nothing was done.

        answered: called with the reply, or with a failure when the time is up. A failure can be handed to `run`, which goes on.
        parent: see `traced`.
        """
        if self._closed or len(self._waiting) + len(self._started) >= self._limits.unary_open_max:
            return False
        loop = asyncio.get_running_loop()
        if not self._sweeping:
            self._sweeping = True
            loop.call_later(SWEEP_MS / 1000, self._sweep)
        self._submit_soon(operation, parent)
        allowed_ms = self._allowed_ms(remaining_ms)
        deadline = loop.time() + (allowed_ms - min(SWEEP_MS, allowed_ms / 10)) / 1000
        self._started[operation.id] = _Started(operation, answered, deadline)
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
        """The operation's reply, or the last failure when a retry is of no use or the time is up.

        remaining_ms: until the caller's deadline; None when it set none. Every attempt gets a fresh id. first: the answer to an
        attempt that `start` made. began: when that was, by the clock of the event loop. parent: see `traced`.
        """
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
                    reply, first = first, None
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
            if DEADLINE in failure.details or operation.kind == _ADD:  # the node has repeated an addition as often as it may be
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
                misrouted = True  # this node knows the leader now, so the repeat goes there at once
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
        failure = failure_of(OutcomeUnknown("the gateway stopped before the operation was answered"))
        self._deliver([Reply(identifier, failure=failure) for identifier in (*self._waiting, *self._started)])

    async def _attempt(self, operation: Operation, parent: str) -> Reply:
        if len(self._waiting) >= self._limits.unary_open_max:
            raise Overloaded("too many unary operations wait for their reply", retry_after_ms=100, limit="unary_open_max")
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
        """Under a fresh id, together with all others of this turn of the loop."""
        self._last_id += 1
        operation.id = self._last_id
        if not self._submitting:
            asyncio.get_running_loop().call_soon(self._submit)
        self._submitting.append(operation)
        if parent:
            self._parents[operation.id] = parent

    def _sweep(self) -> None:
        """End those of `start` whose time is up."""
        self._sweeping = bool(self._started)
        if not self._sweeping:
            return
        loop = asyncio.get_running_loop()
        loop.call_later(SWEEP_MS / 1000, self._sweep)
        now = loop.time()
        for started in [each for each in self._started.values() if each.deadline <= now]:
            self._deliver([Reply(started.operation.id, failure=failure_of(self._out_of_time(started.operation)))])

    def _submit(self) -> None:
        batch, self._submitting = self._submitting, []
        if self._parents and self._follow is not None:
            self._follow(self._parents)
            self._parents = {}
        self._stream.submit(batch)

    def _deliver(self, batch: list[Reply | Delta]) -> None:
        for event in batch:
            assert isinstance(event, Reply), "this stream has no watches"
            started = self._started.pop(event.id, None)
            if started is not None:
                started.answered(event)
                continue
            future = self._waiting.get(event.id)
            if future is not None and not future.done():
                future.set_result(event)

    @staticmethod
    def _out_of_time(operation: Operation) -> ClusterError:
        if operation.kind in _WRITES:
            once = operation.kind == _ADD or made_by_gateway(operation.session)
            how = "read the document" if once else "repeat it under the same idempotency key"
            return OutcomeUnknown(f"the deadline came before the answer; {how} to find out", deadline="exceeded")
        return Unavailable("the deadline came before the answer", deadline="exceeded")


def _with_applied(failure: Failure, *, maybe_applied: bool) -> Failure:
    """The last failure, with `applied` as 'unknown' if an earlier attempt may have run."""
    return msgspec.structs.replace(failure, applied="unknown") if maybe_applied else failure
