"""A client's writes to one document: their sequence numbers, and the effect of each reply on the other writes.

A write gets its sequence number when it is first sent. A rejected write may or may not have consumed its number. If it has not,
the server rejects the next write and reports the expected number, and the client renumbers all unanswered writes from there. A
number that is known to be consumed is never reassigned. Neither is one that a lost attempt may still consume; the client starts
a new session instead.

The server keeps a limited number of sessions per document. If it has evicted this one, the client starts a new session. Writes
that may have executed in the old session fail with OUTCOME_UNKNOWN. The others execute in the new one, still once and in order.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Callable

from msgspec.structs import replace

from cluster.errors import (
    BudgetExceeded,
    ClusterError,
    HandlerFailed,
    HandlerRefused,
    KeyReused,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    Poisoned,
    PositionRewound,
    SequenceGap,
    StorageFull,
    TooLarge,
    Unavailable,
)
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.client_events import Intent
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply

_CONSUMING = frozenset(error.reason for error in (HandlerRefused, HandlerFailed, BudgetExceeded, Poisoned))
_BOUNDS = frozenset(error.reason for error in (Overloaded, StorageFull))


class PendingOperation:
    """A submitted operation whose result is not yet known.

    wire_id: the ID of the attempt in flight, or 0 between attempts.
    ambiguous: whether a lost attempt may have executed.
    floor: the highest sequence number that the client knew the document had consumed when the attempt was sent. The attempt's
    reply may not reflect numbers that were consumed after that.
    patience: a multiplier for the reply timeouts. It grows after a timeout, because the network may be slow.
    settled: whether the application has received a result. A write that timed out may still be resent, to keep later writes in
    order.
    rejection: why the latest attempt that got a reply must be repeated.
    """

    __slots__ = (
        "ambiguous",
        "attempts",
        "deadline_ms",
        "document",
        "floor",
        "intent",
        "patience",
        "rejection",
        "renumbered",
        "sent_ms",
        "sequence",
        "settled",
        "wire_id",
    )

    def __init__(self, intent: Intent, document: DocumentWrites, deadline_ms: float) -> None:
        self.intent = intent
        self.document = document
        self.deadline_ms = deadline_ms
        self.sequence = 0
        self.floor = 0
        self.attempts = 0
        self.wire_id = 0
        self.sent_ms = 0.0
        self.patience = 1
        self.ambiguous = False
        self.renumbered = False
        self.settled = False
        self.rejection: Failure | None = None


class ReplyDecision(enum.Enum):
    """The effect of a reply on a write: the write is finished, or must be resent immediately or after a delay."""

    FINAL = "final"
    RESEND = "resend"
    RESEND_LATER = "resend later"


class DocumentWrites:
    """The queue of a client's writes to one document, with their sequence numbers.

    sent: numbered writes that have no final reply, in order.
    waiting: writes that have no number yet.
    blocked: whether sending is paused until all attempts in flight are answered and the backoff has expired. After the pause,
        all of `sent` is resent in order. If the writes were renumbered (`probing`), only the first is resent.
    failed: whether an attempt has failed since the writes were last sent.
    tainted: whether a write was rejected although an earlier attempt of it may still execute. That attempt would consume a
        sequence number that the client regards as unused.
    refusal: the server limit that the writes have hit since the last accepted write.
    overloaded: among the rejections for overload, the one with the latest retry time. It is kept until no writes are queued. It
        also applies to the writes after the rejected one, although the server rejects those only for a gap in the sequence
        numbers.
    """

    __slots__ = (
        "blocked",
        "consumed_through",
        "expected",
        "failed",
        "failures",
        "forgotten",
        "in_flight",
        "key",
        "next_sequence",
        "overloaded",
        "pausing",
        "position",
        "probing",
        "refusal",
        "resend_at_ms",
        "reused",
        "sent",
        "session",
        "space",
        "tainted",
        "waiting",
        "watches",
    )

    def __init__(self, space: str, key: str, session: bytes) -> None:
        self.space = space
        self.key = key
        self.session = session

        self.next_sequence = 1
        self.consumed_through = 0
        self.sent: deque[PendingOperation] = deque()
        self.waiting: deque[PendingOperation] = deque()
        self.in_flight = 0

        self.blocked = False
        self.failed = False
        self.resend_at_ms = 0.0
        self.failures = 0
        self.expected: int | None = None
        self.forgotten = False
        self.reused = False
        self.tainted = False
        self.probing = False
        self.refusal: Failure | None = None
        self.overloaded: Failure | None = None
        self.pausing = False

        self.position: tuple[int, int] | None = None
        self.watches = 0

    @property
    def idle(self) -> bool:
        """Whether the application has no pending writes or watches on this document."""
        return not (self.sent or self.waiting or self.in_flight or self.watches)

    def saw(self, epoch: int, index: int) -> None:
        """Remember the latest position that the application has seen."""
        if self.position is None or (epoch, index) > self.position:
            self.position = (epoch, index)

    def on_disconnect(self, now_ms: float) -> None:
        """Schedule all unanswered writes for resending, after the connection was lost."""
        self.in_flight = 0
        self.blocked = True
        self.resend_at_ms = now_ms
        self.expected = None

    def judge(self, pending: PendingOperation, failure: Failure | None) -> ReplyDecision:
        """Classify the reply to an attempt, and record which sequence numbers are consumed."""
        if failure is None or failure.reason != SequenceGap.reason:  # a gap is only the result of an earlier rejection
            self.refusal = failure if failure is not None and failure.reason in _BOUNDS else None
        if failure is None or is_outcome(failure):
            self._mark_consumed(pending.sequence)
            return ReplyDecision.FINAL
        reason = failure.reason
        expected = _number(failure.details.get("expected"))
        if reason == SequenceGap.reason:
            return self._resend_from(expected, pending)
        if reason == KeyReused.reason and pending.renumbered and expected is not None:
            # A delayed attempt of another write has consumed the number. This write has not executed.
            self.reused = True
            return self._resend_from(expected, pending)
        if reason == OutcomeUnknown.reason and expected is not None:
            if expected > 0:
                self._mark_consumed(pending.sequence)  # the document has the session but has evicted this reply
                return ReplyDecision.FINAL
            self.forgotten = True
            return self._again()
        if failure.applied != "no":
            pending.ambiguous = True
        if failure.retryable or reason == OutcomeUnknown.reason:
            return ReplyDecision.RESEND_LATER  # the document has stored no outcome yet, so a retry will reveal the result
        self.tainted = self.tainted or pending.ambiguous
        return ReplyDecision.FINAL

    def _mark_consumed(self, sequence: int) -> None:
        if sequence > self.consumed_through:
            self.consumed_through = sequence

    def _resend_from(self, expected: int | None, pending: PendingOperation) -> ReplyDecision:
        if expected is None:
            return ReplyDecision.RESEND_LATER
        if expected <= pending.floor:
            self.forgotten = True  # the document has evicted the session
        self.expected = expected
        return self._again()

    def _again(self) -> ReplyDecision:
        """Resend immediately, or with backoff after repeated failures."""
        return ReplyDecision.RESEND if self.failures < 2 else ReplyDecision.RESEND_LATER

    def renumber(self, make_session: Callable[[], bytes]) -> list[PendingOperation]:
        """Assign sequence numbers to the unanswered writes for the next attempt. No attempt may be in flight.

        Returns the writes that cannot be resent because they may have executed or may still execute.

        A write with a lost attempt is never renumbered within its session, because the lost attempt could also execute under
        the old number. The write moves to a new session if a gap prevents that attempt from ever executing, and is abandoned
        otherwise. After renumbering, only the first write is sent, and the others wait for its reply: a delayed attempt may
        have consumed its number, and no later write may then overtake it. The numbers of a tainted session are never
        reassigned, because each could collide with a delayed attempt of another write.
        """
        assert self.in_flight == 0
        if self.expected is not None:  # another write may have consumed this number since the server reported it
            self.expected = max(self.expected, self.consumed_through + 1)

        given_up: list[PendingOperation] = []
        moves = self.expected is not None and bool(self.sent) and (self.reused or self.expected < self.sent[0].sequence)
        leaves = self.forgotten or (moves and (self.tainted or any(pending.ambiguous for pending in self.sent)))
        if leaves:
            if self.forgotten or self.tainted:
                given_up = [pending for pending in self.sent if pending.ambiguous]
                self.sent = deque(pending for pending in self.sent if not pending.ambiguous)
            for pending in self.sent:
                pending.ambiguous = False
            self.session = make_session()
            self.consumed_through = 0
            self.tainted = False
            self._number_from(1)
        elif moves:
            assert self.expected is not None
            self._number_from(self.expected)

        self.forgotten = False
        self.reused = False
        self.expected = None
        return given_up

    def _number_from(self, sequence: int) -> None:
        self.probing = True
        for pending in self.sent:
            pending.renumbered = True
            pending.sequence = sequence
            sequence += 1
        self.next_sequence = sequence


def is_outcome(failure: Failure) -> bool:
    """Whether the document has stored this failure as the write's outcome, so that no other attempt can execute."""
    reason = failure.reason
    return reason in _CONSUMING or (reason == PermissionDenied.reason and failure.details.get("consumed") == "yes")


def after_lost_attempt(reply: Reply) -> Reply:
    """Adjust the final reply to a write that has a lost attempt. A rejection proves nothing about the lost attempt."""
    if reply.failure is None or is_outcome(reply.failure):
        return reply
    return replace(reply, failure=replace(reply.failure, applied="unknown"))


def _number(text: str | None) -> int | None:
    return int(text) if text is not None and text.isascii() and text.isdecimal() else None


def refusal(intent: Intent, queued: int, queued_max: int, payload_bytes_max: int) -> ClusterError | None:
    """Return the error with which the client rejects an intent locally, or None if it accepts the intent."""
    if queued >= queued_max:
        return Overloaded(f"at most {queued_max} operations may await a reply", limit="queued_max", retry_after_ms=100)
    return excess(intent.payload, payload_bytes_max)


def excess(payload: bytes, payload_bytes_max: int) -> ClusterError | None:
    """Return an error if the payload exceeds the gateway's size limit, or else None."""
    if len(payload) > payload_bytes_max:
        return TooLarge(f"the payload must be at most {payload_bytes_max} bytes", limit="payload_bytes_max")
    return None


def read_operation(pending: PendingOperation) -> Operation:
    """Build a read that requires at least the last position that the application has seen."""
    intent = pending.intent
    operation = Operation(0, intent.kind, intent.space, intent.key, "", intent.channel, intent.payload)
    operation.consistency = intent.consistency
    seen = pending.document.position
    if intent.index >= 0 and (seen is None or (intent.epoch, intent.index) > seen):
        seen = (intent.epoch, intent.index)
    if seen is not None:
        operation.epoch, operation.index = seen
    return operation


def rewound_to(failure: Failure | None) -> tuple[int, int] | None:
    """Return the document's current position if a read was rejected for naming a position in an earlier epoch."""
    if failure is None or failure.reason != PositionRewound.reason:
        return None
    epoch, index = map(_number, failure.details.get("current", "").partition(".")[::2])
    return None if epoch is None or index is None else (epoch, index)


def write_operation(pending: PendingOperation, acked_through: int) -> Operation:
    """Build a write operation with its sequence number."""
    intent = pending.intent
    operation = Operation(
        0, intent.kind, intent.space, intent.key, "", intent.channel, intent.payload, b"", pending.sequence, acked_through
    )
    if intent.epoch:
        operation.pin = intent.epoch
        operation.pin_is_exact = 1
    return operation


def out_of_time(pending: PendingOperation) -> Failure:
    """The failure to report for an intent that has timed out."""
    has_identified = pending.intent.channel == IDENTIFY_CHANNEL and pending.attempts
    if has_identified or (pending.intent.kind != Kind.READ and (pending.wire_id or pending.ambiguous)):
        return failure_of(OutcomeUnknown("the operation timed out; it may have been applied, or may still be applied"))
    refusal = None if pending.intent.kind == Kind.READ else pending.document.refusal
    rejection = pending.rejection
    cause = f": {rejection.message}" if rejection is not None and rejection.reason == Unavailable.reason else ""
    return refusal or failure_of(Unavailable(f"the operation timed out{cause}; nothing was changed"))
