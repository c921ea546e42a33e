"""The client side of the session protocol, as a sans-I/O state machine: `ClientSession.step(event, now_ms) -> Effects`.

It takes the application's requests (intents) and the server's frames, and returns frames to send and replies for the
application. It has no socket or clock, so the simulator runs it unchanged. `cluster.client` adds the connection, JSON encoding,
and the views to which patches are applied.

Invariants
- Every intent gets exactly one reply, no later than its timeout.
- The writes to a document execute in submission order, each at most once.
- At most `window` sequence numbers are in use, counted from the oldest unanswered write. The document stores only that many
  replies.
- A write that failed transiently is resent with the same sequence number, followed by all later writes in order.
- The positions that the application observes for a document never decrease.

Known limit: one attempt of a write may be lost and the next one rejected. The rejection then has `applied: unknown`, because
the lost attempt may still arrive and execute, even after later writes. To learn the outcome, the application must read the
document.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from itertools import chain, takewhile

from cluster.errors import InvalidArguments, OutcomeUnknown, Overloaded
from cluster.foundation.session.client_backoff import RetryQueue
from cluster.foundation.session.client_events import (
    Answered,
    ArgumentsChanged,
    ArgumentsRefused,
    Changed,
    Connected,
    Consumed,
    Disconnected,
    Effects,
    Event,
    Intent,
    PresenceChanged,
    Received,
    Settings,
    StreamLimits,
    Submitted,
    TimerFired,
    WatchClosed,
    WatchEnded,
    WatchOpened,
    overload_patience_ms,
)
from cluster.foundation.session.client_frames import OutgoingFrames
from cluster.foundation.session.client_liveness import Liveness, LivenessAction
from cluster.foundation.session.client_watch import DeltaFit, WatchEndAction, WatchState
from cluster.foundation.session.client_writes import (
    DocumentWrites,
    PendingOperation,
    ReplyDecision,
    after_lost_attempt,
    excess,
    out_of_time,
    read_operation,
    refusal,
    rewound_to,
    write_operation,
)
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply

DEADLINES_SLACK = 4096
UNWATCH_RESERVE = 64
"""How many of the server's allowed open operations are reserved for closing watches."""

FORGOTTEN_MAX = 3
"""If a document rejects new sessions as too old, the client reconnects after this many attempts to get the gateway's time."""

PATIENCE_MAX = 32
"""The maximum timeout multiplier. Each retry doubles an operation's timeouts, because a large one is slow on a slow network."""

_READ = Kind.READ.value


class ClientSession:
    """The state machine of one client's session with a cluster. A session outlives its connections.

    make_session: generates a new session ID (UUID version 7).
    jitter: returns random numbers, uniform in [0, 1).
    """

    def __init__(
        self, make_session: Callable[[], bytes], jitter: Callable[[], float], settings: Settings | None = None
    ) -> None:
        self._settings = settings or Settings()
        self._make_session = make_session
        self.session = make_session()
        self._connected = False
        self._limits = StreamLimits()
        self._outgoing = OutgoingFrames(self._limits, self.session)
        self._last_wire_id = 0

        self._documents: dict[tuple[str, str], DocumentWrites] = {}
        self._forget_at = self._settings.documents_max
        self._busy: dict[DocumentWrites, None] = {}
        self._ready: dict[DocumentWrites, None] = {}
        self._reads: deque[PendingOperation] = deque()
        self._in_flight: dict[int, PendingOperation] = {}
        self._deadlines: deque[PendingOperation] = deque()
        self._queued = 0

        self._watches: dict[int, WatchState] = {}
        self._subscriptions: dict[int, WatchState] = {}
        self._to_watch: dict[WatchState, None] = {}
        self._asked: dict[int, tuple[WatchState, int, ArgumentsChanged | PresenceChanged]] = {}

        self._pauses: RetryQueue[DocumentWrites | PendingOperation | WatchState] = RetryQueue(
            self._settings.backoff_min_ms, self._settings.backoff_max_ms, jitter
        )
        self.liveness = Liveness(self._settings)
        self._now_ms = 0.0
        self._effects = Effects()

    @property
    def queued(self) -> int:
        """The number of intents without a known result, including those that timed out but are still in flight."""
        return self._queued

    @property
    def in_doubt(self) -> set[int]:
        """The tickets of writes that may have executed and have no known result."""
        return {
            pending.intent.ticket
            for document in self._busy
            for pending in document.sent
            if pending.wire_id or pending.ambiguous
        }

    @property
    def wake_at_ms(self) -> float | None:
        """When to call `step` with `TimerFired`, unless another event comes first."""
        times = []
        if (pause_over_ms := self._pauses.next_ms) is not None:
            times.append(pause_over_ms)
        while self._deadlines and self._deadlines[0].settled:
            self._deadlines.popleft()
        if self._deadlines:
            times.append(self._deadlines[0].deadline_ms)
        if self._in_flight:
            times.append(self.liveness.due_ms(self._oldest()))
        return min(times, default=None)

    def awaits(self, wire_id: int) -> bool:
        """Whether the read or write with this ID is in flight."""
        return wire_id in self._in_flight

    def renew_session(self) -> None:
        """Replace the session ID after a gateway rejected its timestamp. No gateway may have accepted the ID yet."""
        assert not self._connected
        old = self.session
        self.session = self._make_session()
        for document in self._documents.values():
            if document.session == old:
                assert not document.sent, "nothing was sent under a session that was never open"
                document.session = self.session

    def step(self, event: Event, now_ms: float) -> Effects:
        """Handle one event. `now_ms` may come from any monotonic clock."""
        self._now_ms = now_ms
        effects = Effects()
        self._effects = effects
        match event:
            case Submitted():
                self._on_submitted(event.intents)
            case Received():
                self.liveness.note_message(now_ms)
                awaited = next(iter(self._in_flight), 0)
                for item in event.events:
                    if isinstance(item, Reply):
                        self._on_reply(item)
                    else:
                        self._on_delta(item)
                if self._in_flight and next(iter(self._in_flight)) != awaited:
                    self._oldest().sent_ms = now_ms  # its reply was queued behind the previous one
                if effects.disconnect:
                    self._on_disconnected()
            case Connected():
                self._on_connected(event)
            case Disconnected():
                self._on_disconnected()
            case WatchOpened():
                self._on_watched(event)
            case ArgumentsChanged() | PresenceChanged():
                self._on_asked(event)
            case WatchClosed():
                self._on_unwatched(event.watch)
            case Consumed():
                watch = self._watches.get(event.watch)
                if watch is not None:
                    self._give_credit(watch, watch.note_consumed(event.size))
            case _:
                assert isinstance(event, TimerFired)
                self.liveness.note_message(event.heard_ms)

        self._on_time()
        if self._connected:
            self._transmit()
            effects.frames = self._outgoing.take()
        return effects

    # Application requests

    def _on_submitted(self, intents: list[Intent]) -> None:
        deadline_ms = self._now_ms + self._settings.operation_timeout_ms
        queued_max = self._settings.queued_max
        payload_max = self._limits.payload_bytes_max
        for intent in intents:
            error = refusal(intent, self._queued, queued_max, payload_max)
            if error is not None:
                self._effects.happened.append(Answered(intent.ticket, Reply(0, failure=failure_of(error))))
                continue
            self._queued += 1
            document = self._document(intent.space, intent.key)
            pending = PendingOperation(intent, document, deadline_ms)
            self._deadlines.append(pending)
            if intent.kind == _READ:
                self._reads.append(pending)
            else:
                document.waiting.append(pending)
                self._busy[document] = None
                self._ready[document] = None

        if len(self._deadlines) > 4 * self._queued + DEADLINES_SLACK:
            # Settled intents accumulate behind an unanswered one, because the queue is only popped from the front.
            self._deadlines = deque(pending for pending in self._deadlines if not pending.settled)

    def _on_watched(self, event: WatchOpened) -> None:
        assert event.watch not in self._watches, "a watch is opened once"
        error = excess(event.arguments, self._limits.payload_bytes_max)
        if error is not None:
            self._effects.happened.append(WatchEnded(event.watch, failure_of(error)))
            return
        document = self._document(event.space, event.key)
        document.watches += 1
        watch = WatchState(event, document, self._settings.watch_credit_bytes)
        self._watches[event.watch] = watch
        self._to_watch[watch] = None

    def _on_asked(self, event: ArgumentsChanged | PresenceChanged) -> None:
        watch = self._watches.get(event.watch)
        if watch is None:
            return  # the watch has ended

        if isinstance(event, ArgumentsChanged):
            version = event.version
            payload = event.arguments
        else:
            version = 0
            payload = event.value
        error = excess(payload, self._limits.payload_bytes_max)
        if error is not None:
            self._effects.happened.append(ArgumentsRefused(watch.watch, version, failure_of(error)))
            if isinstance(event, ArgumentsChanged):
                return
            event = PresenceChanged(event.watch, b"")  # clear the presence, so that other viewers do not see a stale one

        self._last_wire_id += 1
        operation = watch.ask(event, self._last_wire_id)
        if operation is not None and self._connected:
            self._asked[operation.id] = (watch, watch.wire_id, event)
            self._outgoing.add(operation, b"")

    def _on_arguments_answered(
        self, watch: WatchState, of: int, request: ArgumentsChanged | PresenceChanged, failure: Failure | None
    ) -> None:
        is_superseded = watch.wire_id != of  # a newer subscription has repeated the request
        if failure is None or is_superseded or self._watches.get(watch.watch) is not watch:
            return
        if not watch.wants(request):
            if request.version:
                watch.refuse(request.version)  # superseded, but the newer arguments may be rejected too
        elif failure.reason == InvalidArguments.reason or (not request.version and not failure.retryable):
            watch.refuse(request.version)
            self._effects.happened.append(ArgumentsRefused(watch.watch, request.version, failure))
        elif not request.version and failure.details.get("limit") == "open_operations_max":
            self._on_asked(request)  # after any other failure the gateway has the value, and reopens the watch with it
        elif watch.shown_version != request.version and request.version:
            self._close_subscription(watch)
            self._subscribe_later(watch, failure)

    def _on_unwatched(self, name: int) -> None:
        watch = self._watches.pop(name, None)
        if watch is None:
            return  # the watch has already ended
        assert watch.document.watches > 0, "a document counts each of its open watches"
        watch.document.watches -= 1
        self._to_watch.pop(watch, None)
        self._close_subscription(watch)

    def _document(self, space: str, key: str) -> DocumentWrites:
        document = self._documents.get((space, key))
        if document is None:
            if len(self._documents) >= self._forget_at:
                self._forget_idle_documents()
            document = DocumentWrites(space, key, self.session)
            self._documents[space, key] = document
        return document

    def _forget_idle_documents(self) -> None:
        """Drop the state of idle documents, and start a new session so that their sequence numbers cannot be reused."""
        self._documents = {name: document for name, document in self._documents.items() if not document.idle}
        # Otherwise only sending removes a document from these sets, and the client may be disconnected for a long time.
        self._busy = {document: None for document in self._busy if not document.idle}
        self._ready = {document: None for document in self._ready if not document.idle}
        # Raise the threshold, or every new document would trigger another scan while most documents are busy.
        self._forget_at = max(self._settings.documents_max, 2 * len(self._documents))
        self.session = self._make_session()

    # The connection

    def _on_connected(self, opened: Connected) -> None:
        assert not self._connected, "one stream at a time"
        self._connected = True
        self.liveness.note_message(self._now_ms)
        self._limits = opened.limits
        self._outgoing = OutgoingFrames(opened.limits, opened.session)
        self._to_watch.update(dict.fromkeys(watch for watch in self._watches.values() if not watch.wire_id))

    def _on_disconnected(self) -> None:
        self._connected = False
        lost = list(self._in_flight.values())
        self._in_flight.clear()
        for pending in lost:
            pending.wire_id = 0
            if self.liveness.is_doubted:
                pending.patience = min(2 * pending.patience, PATIENCE_MAX)
            if pending.intent.kind == _READ:
                if pending.settled:
                    self._queued -= 1
                else:
                    self._reads.append(pending)
                continue
            pending.ambiguous = True
            pending.document.on_disconnect(self._now_ms)

        self._ready.update(self._busy)
        self._subscriptions.clear()
        self._asked.clear()
        for watch in self._watches.values():
            watch.lose()

    # Replies

    def _on_reply(self, reply: Reply) -> None:
        pending = self._in_flight.pop(reply.id, None)
        if pending is None:
            watch = self._subscriptions.get(reply.id)
            request = self._asked.pop(reply.id, None)
            if request is not None:
                self._on_arguments_answered(*request, reply.failure)
            elif watch is not None and reply.failure is not None:
                self._subscription_ended(watch, reply.failure)
            return

        pending.wire_id = 0
        if pending.intent.kind == _READ:
            self._on_read_reply(pending, reply)
            return

        document = pending.document
        document.in_flight -= 1
        decision = document.judge(pending, reply.failure)
        if decision is ReplyDecision.FINAL:
            document.failures = 0
            sent = document.sent
            if sent[0] is pending:
                sent.popleft()
            else:
                sent.remove(pending)
            if pending.ambiguous:
                reply = after_lost_attempt(reply)
            self._conclude(pending, reply)
        else:
            pending.rejection = reply.failure
            self._block(document, reply.failure, decision)
        self._ready[document] = None

    def _too_late(self, pending: PendingOperation, failure: Failure | None, again_ms: float) -> bool:
        """Whether to stop retrying an operation that was rejected as overloaded, so that the application can react early.

        again_ms: the earliest time of the next attempt.
        """
        if failure is None or failure.reason != Overloaded.reason or pending.ambiguous:
            return False
        asked_ms = pending.deadline_ms - self._settings.operation_timeout_ms
        return again_ms >= asked_ms + overload_patience_ms(self._settings)

    def _on_read_reply(self, pending: PendingOperation, reply: Reply) -> None:
        if pending.settled:
            self._queued -= 1
            return

        failure = reply.failure
        if pending.intent.index < 0 and (current := rewound_to(failure)) is not None:
            pending.document.saw(*current)  # the session added the stale position, so the application cannot omit it
            self._reads.append(pending)
            return
        if failure is not None and failure.retryable:
            pending.rejection = failure
            self._effects.note_rejection(failure)
            again_ms = self._now_ms + self._pauses.length_ms(pending.attempts, failure)
            if self._too_late(pending, failure, again_ms):
                self._conclude(pending, reply)
            else:
                self._pauses.add(again_ms, pending)
            return
        self._conclude(pending, reply)

    def _conclude(self, pending: PendingOperation, reply: Reply) -> None:
        """Finish an intent whose result is known, and report the result unless the intent has already timed out."""
        self._queued -= 1
        if not pending.settled:
            self._answer(pending, reply)

    def _answer(self, pending: PendingOperation, reply: Reply) -> None:
        assert not pending.settled
        pending.settled = True
        if reply.failure is None:
            pending.document.saw(reply.epoch, reply.index)
        self._effects.happened.append(Answered(pending.intent.ticket, reply))

    def _block(self, document: DocumentWrites, failure: Failure | None, decision: ReplyDecision) -> None:
        """Suspend the writes to this document. All unanswered writes are later resent in order."""
        document.blocked = True
        if not document.failed:
            document.failed = True
            document.failures += 1
            if document.forgotten and document.failures % FORGOTTEN_MAX == 0:
                self._effects.disconnect = True
        if decision is ReplyDecision.RESEND_LATER:
            self._effects.note_rejection(failure)
            again_ms = self._now_ms + self._pauses.length_ms(document.failures, failure)
            is_overloaded = failure is not None and failure.reason == Overloaded.reason
            if is_overloaded and (document.overloaded is None or again_ms >= document.resend_at_ms):
                document.overloaded = failure
            document.resend_at_ms = max(document.resend_at_ms, again_ms)

    # Watches

    def _on_delta(self, delta: Delta) -> None:
        watch = self._subscriptions.get(delta.watch)
        if watch is None:
            return  # the subscription was closed
        if delta.failure is not None:
            self._subscription_ended(watch, delta.failure)
            return

        match watch.fit(delta):
            case DeltaFit.SHOW:
                watch.document.saw(delta.epoch, delta.index)
                self._effects.happened.append(Changed(watch.watch, delta))
            case DeltaFit.DUPLICATE:
                self._give_credit(watch, watch.grant(delta.credit_bytes))
            case DeltaFit.GAP:
                self._close_subscription(watch)
                watch.start_over()
                self._subscribe_later(watch, None)
            case DeltaFit.STALE:
                self._close_subscription(watch)
                self._subscribe_later(watch, None)

    def _subscription_ended(self, watch: WatchState, failure: Failure) -> None:
        del self._subscriptions[watch.wire_id]
        watch.wire_id = 0

        after = watch.after(failure)
        if failure.reason == InvalidArguments.reason and watch.opened_version != watch.version:
            pass  # the error may refer to earlier arguments; the next subscription will show
        elif failure.reason == InvalidArguments.reason and len(watch.arguments) > 1:
            self._effects.happened.append(ArgumentsRefused(watch.watch, watch.version, failure))
            watch.refuse(watch.version)
        elif failure.details.get("limit") == "presence_bytes_max":  # it was set while the watch had no subscription
            self._effects.happened.append(ArgumentsRefused(watch.watch, 0, failure))
            watch.refuse(0)
        elif after is WatchEndAction.WAIT:
            self._pauses.add(self._now_ms + watch.wait_longer(), watch)
            return
        elif after is WatchEndAction.END:
            del self._watches[watch.watch]
            watch.document.watches -= 1
            self._effects.happened.append(WatchEnded(watch.watch, failure))
            return

        if after is WatchEndAction.START_OVER:
            watch.start_over()
        self._subscribe_later(watch, failure)

    def _subscribe_later(self, watch: WatchState, failure: Failure | None) -> None:
        watch.failures += 1
        self._effects.note_rejection(failure)
        self._pauses.add(self._now_ms + self._pauses.length_ms(watch.failures, failure), watch)

    def _close_subscription(self, watch: WatchState) -> None:
        if watch.wire_id:
            del self._subscriptions[watch.wire_id]
            operation = watch.close()
            if self._connected:
                self._outgoing.add(operation, b"")

    def _give_credit(self, watch: WatchState, due: int) -> None:
        if due and self._connected:
            self._outgoing.grant(watch.wire_id, due)

    # Timeouts

    def _on_time(self) -> None:
        now_ms = self._now_ms
        for resumed in self._pauses.pop_expired(now_ms):
            if isinstance(resumed, DocumentWrites):
                resumed.pausing = False
                self._ready[resumed] = None
            elif isinstance(resumed, PendingOperation):
                self._reads.append(resumed)
            elif self._watches.get(resumed.watch) is resumed and not resumed.wire_id:
                self._to_watch[resumed] = None

        deadlines = self._deadlines
        while deadlines and (deadlines[0].settled or deadlines[0].deadline_ms <= now_ms):
            pending = deadlines.popleft()
            if not pending.settled:
                self._give_up(pending)
        while self._reads and self._reads[0].settled:  # they would accumulate while disconnected
            self._reads.popleft()

        if self._in_flight and self._connected:
            self._look_at_gateway()

    def _oldest(self) -> PendingOperation:
        """The oldest operation in flight."""
        return next(iter(self._in_flight.values()))

    def _look_at_gateway(self) -> None:
        """Check that the gateway is alive if replies are overdue."""
        oldest = self._oldest()
        look = self.liveness.look(oldest, self._now_ms)
        if look is LivenessAction.ASK:
            # UNWATCH of an unknown watch serves as a probe: in every release, the gateway itself acknowledges it.
            self._last_wire_id += 1
            document = oldest.document
            self._outgoing.add(Operation(self._last_wire_id, Kind.UNWATCH.value, document.space, document.key, ""), b"")
        elif look is LivenessAction.DOUBT:
            self._effects.doubt = True
        elif look is LivenessAction.LEAVE:
            self._effects.disconnect = True
            self._on_disconnected()

    def _give_up(self, pending: PendingOperation, refused: Failure | None = None) -> None:
        """Fail an intent that has timed out. `refused` is the rejection that prevented a retry, if any.

        A write that may have executed is still retried until its result is known. Its sequence number cannot be reassigned,
        because a delayed copy of the write could then execute after later writes.
        """
        failure = refused or out_of_time(pending)
        under_way = bool(pending.wire_id) or pending.ambiguous
        if pending.intent.kind != _READ and not under_way:
            document = pending.document
            if pending.attempts:
                document.sent.remove(pending)
            else:
                document.waiting.remove(pending)
            self._ready[document] = None
        reply = Reply(0, failure=failure)
        if under_way:
            self._answer(pending, reply)
        else:
            self._conclude(pending, reply)

    # Sending

    def _transmit(self) -> None:
        if self._to_watch:
            for watch in self._to_watch:
                self._last_wire_id += 1
                self._outgoing.add(watch.open(watch.lost_id or self._last_wire_id), b"")
                self._subscriptions[watch.wire_id] = watch
            self._to_watch.clear()

        room = self._limits.open_operations_max - UNWATCH_RESERVE
        while self._reads and len(self._in_flight) < room:
            pending = self._reads.popleft()
            if not pending.settled:
                self._send(pending, read_operation(pending), b"")

        if self._ready:
            ready = self._ready
            self._ready = {}
            for document in ready:
                self._send_writes(document, room)

    def _send_writes(self, document: DocumentWrites, room: int) -> None:
        if document.blocked:
            if document.in_flight:
                return  # each outstanding reply marks the document ready again
            refused = document.overloaded
            again_ms = max(document.resend_at_ms, self._now_ms)
            waits = chain(document.sent, document.waiting)
            for pending in list(takewhile(lambda pending: self._too_late(pending, refused, again_ms), waits)):
                if not pending.settled:
                    self._give_up(pending, refused)
            if document.resend_at_ms > self._now_ms:
                if not document.pausing:
                    document.pausing = True
                    self._pauses.add(document.resend_at_ms, document)
                return
            self._resend(document)
            if document.blocked:
                return

        sent = document.sent
        waiting = document.waiting
        if waiting:
            oldest = sent[0].sequence if sent else document.next_sequence
            allowed = oldest + self._settings.window - document.next_sequence
            free = max(0, room - len(self._in_flight))
            for _ in range(min(len(waiting), allowed, free)):
                pending = waiting.popleft()
                pending.sequence = document.next_sequence
                document.next_sequence += 1
                sent.append(pending)
                self._send_write(pending, oldest - 1)
            if waiting and free < allowed:
                self._ready[document] = None
        elif not sent:
            document.overloaded = None
            self._busy.pop(document, None)

    def _resend(self, document: DocumentWrites) -> None:
        """Resend the unanswered writes in order. When only the first is sent, as a probe, the document stays blocked."""
        assert document.blocked, "new writes would overtake those that are resent"
        for pending in document.renumber(self._make_session):
            error = OutcomeUnknown("the write may have been applied, but the document no longer has its result")
            self._conclude(pending, Reply(0, failure=failure_of(error)))

        sent = document.sent
        probing = document.probing and len(sent) > 1
        document.probing = False
        document.blocked = probing
        document.failed = False
        document.resend_at_ms = 0.0
        if not sent:
            return

        acked_through = sent[0].sequence - 1
        if probing:
            self._send_write(sent[0], acked_through)
        else:
            for pending in sent:
                self._send_write(pending, acked_through)

    def _send_write(self, pending: PendingOperation, acked_through: int) -> None:
        document = pending.document
        operation = write_operation(pending, acked_through)
        document.in_flight += 1
        pending.floor = document.consumed_through
        self._send(pending, operation, document.session)

    def _send(self, pending: PendingOperation, operation: Operation, session: bytes) -> None:
        wire_id = self._last_wire_id + 1
        self._last_wire_id = operation.id = pending.wire_id = wire_id
        pending.attempts += 1
        pending.sent_ms = self._now_ms
        self._in_flight[wire_id] = pending
        self._outgoing.add(operation, session, pending.intent.traceparent)
