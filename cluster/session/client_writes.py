"""The client's writes to one document: their sequence numbers, and what a reply to one means for the others.

A write gets its number when it is first sent. A refused write may have used its number or not. If not, the server refuses the
next write with the number that it expects, and all writes without a reply get new numbers from there. A number that is known to
be used never goes to another write. Nor does one that a lost copy may still use: the client goes on with a new session then.

The server remembers a limited number of sessions for each document. If it has forgotten this one, the client goes on with a new
session. Writes that may have run in the old session get OUTCOME_UNKNOWN. The others run in the new one, still once and in
order.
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
from cluster.session.client_events import Intent
from cluster.session.failures import failure_of
from cluster.session.operations import Failure, Kind, Operation, Reply

_CONSUMING = frozenset(error.reason for error in (HandlerRefused, HandlerFailed, BudgetExceeded, Poisoned))
_BOUNDS = frozenset(error.reason for error in (Overloaded, StorageFull))


class Pending:
    """An intent without a known result.

    wire_id: the id of the attempt in flight, 0 between attempts. ambiguous: a lost attempt may have run.
    floor: the last number that was known to be used when the attempt was sent. Its reply can be older than later news.
    patience: how many times the usual time a reply may take. It grows when time runs out, because the network may be slow.
    settled: the application has its reply. After a timeout the write may still be sent, to keep the order of later ones.
    """

    __slots__ = (
        "ambiguous",
        "attempts",
        "deadline_ms",
        "document",
        "floor",
        "intent",
        "patience",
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


class Verdict(enum.Enum):
    """What a reply means for its write."""

    FINAL = "final"
    RESEND = "resend"
    RESEND_LATER = "resend later"


class DocumentWrites:
    """The writes of one document and their numbers.

    sent: writes with a number and without a reply, in order. waiting: writes without a number.
    blocked: nothing is sent until all attempts in flight have a reply and the pause is over. Then all of `sent` is sent again
        in order; when probing, only the first. failed: whether an attempt has failed since they were sent last.
    tainted: a write was refused while an earlier copy of it may still run and use a number that seems free.
    refusal: the limit of the server that the document's writes have met since the last one that was accepted.
    overloaded: of the refusals because the cluster has no room, the one that says to come again last; until nothing waits any
        more. Writes that came behind it meet a gap and no refusal, but they are late for the same reason.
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
        self.sent: deque[Pending] = deque()
        self.waiting: deque[Pending] = deque()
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
        """Whether the application uses nothing of this document now."""
        return not (self.sent or self.waiting or self.in_flight or self.watches)

    def saw(self, epoch: int, index: int) -> None:
        """Remember the latest position that the application has seen."""
        if self.position is None or (epoch, index) > self.position:
            self.position = (epoch, index)

    def interrupted(self, now_ms: float) -> None:
        """The connection is lost: send all writes without a reply again."""
        self.in_flight = 0
        self.blocked = True
        self.resend_at_ms = now_ms
        self.expected = None

    def judge(self, pending: Pending, failure: Failure | None) -> Verdict:
        """What the reply to an attempt means, and which numbers are used."""
        if failure is None or failure.reason != SequenceGap.reason:  # a gap only follows from an earlier refusal
            self.refusal = failure if failure is not None and failure.reason in _BOUNDS else None
        if failure is None or is_outcome(failure):
            self._consumed(pending.sequence)
            return Verdict.FINAL
        reason = failure.reason
        expected = _number(failure.details.get("expected"))
        if reason == SequenceGap.reason:
            return self._resend_from(expected, pending)
        if reason == KeyReused.reason and pending.renumbered and expected is not None:
            # A late copy of another write has used the number. This write has not run.
            self.reused = True
            return self._resend_from(expected, pending)
        if reason == OutcomeUnknown.reason and expected is not None:
            if expected > 0:
                self._consumed(pending.sequence)  # the document knows the session, but not this reply any more
                return Verdict.FINAL
            self.forgotten = True
            return self._again()
        if failure.applied != "no":
            pending.ambiguous = True
        if failure.retryable or reason == OutcomeUnknown.reason:
            return Verdict.RESEND_LATER  # the document has not decided, so sending it again shows the result
        self.tainted = self.tainted or pending.ambiguous
        return Verdict.FINAL

    def _consumed(self, sequence: int) -> None:
        self.consumed_through = max(self.consumed_through, sequence)

    def _resend_from(self, expected: int | None, pending: Pending) -> Verdict:
        if expected is None:
            return Verdict.RESEND_LATER
        if expected <= pending.floor:
            self.forgotten = True  # the document has forgotten the session
        self.expected = expected
        return self._again()

    def _again(self) -> Verdict:
        """Send again at once, or after a pause if it failed before."""
        return Verdict.RESEND if self.failures < 2 else Verdict.RESEND_LATER

    def renumber(self, make_session: Callable[[], bytes]) -> list[Pending]:
        """Give the writes without a reply their numbers for the next attempt. Returns those that cannot be sent again, because
        they may have run or may still run. Nothing may be in flight.

        A write with a lost copy never gets another number in its session, because the copy could run with the old one too. It
        moves to a new session if a gap keeps the copy from ever running, and is given up otherwise. After new numbers only the
        first write is sent, and the others after its reply. A late copy may have used its number, and then no write may
        overtake it. The numbers of a tainted session are not given again: each might meet a copy of another write.
        """
        assert self.in_flight == 0
        if self.expected is not None:  # another write may have used this number since the server told it
            self.expected = max(self.expected, self.consumed_through + 1)
        given_up: list[Pending] = []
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
    """Whether the document has taken the write and keeps this answer, so that no copy of it can run any more."""
    reason = failure.reason
    return reason in _CONSUMING or (reason == PermissionDenied.reason and failure.details.get("consumed") == "yes")


def after_lost_attempt(reply: Reply) -> Reply:
    """The last reply to a write that has a lost copy, for the application. A refusal speaks only for its own attempt."""
    if reply.failure is None or is_outcome(reply.failure):
        return reply
    return replace(reply, failure=replace(reply.failure, applied="unknown"))


def _number(text: str | None) -> int | None:
    return int(text) if text is not None and text.isascii() and text.isdecimal() else None


def refusal(intent: Intent, queued: int, queued_max: int, payload_bytes_max: int) -> ClusterError | None:
    """Why an intent is refused without being sent; None if it is accepted."""
    if queued >= queued_max:
        return Overloaded(f"{queued_max} operations wait for an answer", limit="queued_max", retry_after_ms=100)
    return excess(intent.payload, payload_bytes_max)


def excess(payload: bytes, payload_bytes_max: int) -> ClusterError | None:
    """Why no gateway takes this payload; None if it does."""
    if len(payload) > payload_bytes_max:
        return TooLarge(f"a payload has at most {payload_bytes_max} bytes", limit="payload_bytes_max")
    return None


def read_operation(pending: Pending) -> Operation:
    """A read of at least the position that the application has seen."""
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
    """Where the document is, if a read was refused for a position of an earlier epoch."""
    if failure is None or failure.reason != PositionRewound.reason:
        return None
    epoch, index = map(_number, failure.details.get("current", "").partition(".")[::2])
    return None if epoch is None or index is None else (epoch, index)


def write_operation(pending: Pending, acked_through: int) -> Operation:
    """A write with its number."""
    intent = pending.intent
    names = (0, intent.kind, intent.space, intent.key, "", intent.channel, intent.payload)
    return Operation(*names, b"", pending.sequence, acked_through)


def out_of_time(pending: Pending) -> Failure:
    """The failure that answers an intent whose time is up."""
    if pending.intent.kind != Kind.READ and (pending.wire_id or pending.ambiguous):
        return failure_of(OutcomeUnknown("no answer within the operation's time; it was sent and may have run or run yet"))
    said = None if pending.intent.kind == Kind.READ else pending.document.refusal
    return said or failure_of(Unavailable("no answer within the operation's time; nothing was changed"))
