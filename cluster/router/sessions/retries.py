"""The rules by which a gateway retries a unary operation.

Retries are safe: reads change nothing, and every write has an idempotency key or a number in the gateway's session. A write
that may have run is retried only while the document still recognizes it, so a duplicate gets the original reply. An error that
redirects the caller to another gateway ends the call immediately.

Invariant: a write changes its number only while all its attempts are known not to have run.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from cluster.errors import LeaderOutOfReach, NotLeader, OutcomeUnknown, StaleRoute, Unavailable
from cluster.foundation.session.client_writes import is_outcome
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.forgotten_keys import repeatable_ms
from cluster.foundation.session.identity import is_gateway_session
from cluster.foundation.session.operations import COMMAND_KINDS, Failure, Kind, Operation
from cluster.router.grpc_errors import DEADLINE
from cluster.router.sessions.gateway_session import GatewaySession

BACKOFF_MIN_MS: Final = 5
BACKOFF_MAX_MS: Final = 500
UNKNOWN_ATTEMPTS_MAX: Final = 4
"""A retry normally recovers a lost reply. If the outcome stays unknown for this many attempts, the reply has been evicted."""

_MISROUTED: Final = frozenset((NotLeader.reason, StaleRoute.reason))
_NUMBER_TOO_OLD: Final = failure_of(Unavailable("the document is used through too many gateways at once"))
REPLY_EVICTED: Final = failure_of(OutcomeUnknown("the reply is no longer stored; read the document to learn the outcome"))


class Retries:
    """The decisions on the failed attempts of one operation. It performs no I/O.

    began_ms, deadline_ms: when the first attempt started, and when the call must end.
    jitter: returns a random number between 0 and 1.
    """

    def __init__(
        self, session: GatewaySession, operation: Operation, began_ms: float, deadline_ms: float, jitter: Callable[[], float]
    ) -> None:
        self._session = session
        self._operation = operation
        self._began_ms = began_ms
        self._deadline_ms = deadline_ms
        self._jitter = jitter
        self._backoff_ms = BACKOFF_MIN_MS
        self._unknown_attempts = 0
        self._may_hurry = True
        """Whether the operation has yet to use its one retry without a pause."""
        self._maybe_applied = False

    def after(self, failure: Failure, now_ms: float) -> Failure | float:
        """Return the failure that ends the call, or the pause before its next attempt in milliseconds."""
        operation = self._operation
        # the node has already retried an increment as far as is safe
        if DEADLINE in failure.details or operation.kind == Kind.ADD:
            return failure

        if is_gateway_session(operation.session):
            if failure.reason == OutcomeUnknown.reason and "expected" in failure.details:
                # The document has not run this attempt, and cannot tell about earlier ones.
                if self._maybe_applied:
                    return REPLY_EVICTED
                self._session.renumber(operation, int(failure.details["expected"]))
                return self._pause(_NUMBER_TOO_OLD, now_ms, is_cured=True)
            if "log_version" in failure.details and failure.applied == "no" and not self._maybe_applied:
                self._session.replace_with_key(operation)  # the leader has not learned of the upgrade yet
                return 0.0

        if failure.applied == "unknown" and operation.kind in COMMAND_KINDS:
            self._maybe_applied = True
        if failure.reason == OutcomeUnknown.reason:
            self._unknown_attempts += 1
            if self._unknown_attempts == UNKNOWN_ATTEMPTS_MAX or "key" in failure.details:
                return failure
        elif not failure.retryable:
            return failure if is_outcome(failure) else self.give_up(failure)
        if failure.reason == LeaderOutOfReach.reason:
            return self.give_up(failure)
        knows_leader = failure.reason in _MISROUTED and bool(failure.details.get("leader"))
        return self._pause(failure, now_ms, is_cured=knows_leader)

    def give_up(self, failure: Failure) -> Failure:
        """Return the last failure, with `applied` set to 'unknown' if an earlier attempt may have executed."""
        return replace(failure, applied="unknown") if self._maybe_applied else failure

    def _pause(self, failure: Failure, now_ms: float, *, is_cured: bool) -> Failure | float:
        """Like `after`, for a transient failure. is_cured: whether the failure has told the gateway how to avoid it."""
        until_ms = self._deadline_ms
        if self._maybe_applied:
            until_ms = min(until_ms, self._began_ms + repeatable_ms(self._operation.session))
        if is_cured and self._may_hurry and now_ms < until_ms:
            self._may_hurry = False
            return 0.0

        pause_ms = max(failure.retry_after_ms, self._backoff_ms * (0.5 + self._jitter()))
        self._backoff_ms = min(2 * self._backoff_ms, BACKOFF_MAX_MS)
        return pause_ms if now_ms + pause_ms < until_ms else self.give_up(failure)
