"""Coalesces the increments that this node's clients make to tallies.

For each tally, at most one sum is in flight, as a single message to its document. Increments that arrive in the meantime join
the next sum. A document thus receives few messages even from many clients, and the per-client work stays on the gateway's node.

The node sends sums in its own session, so each is applied once, even across leader changes. Individual increments are not
deduplicated. If this node crashes, its clients cannot know whether their increments in flight were counted, and do not retry
them.

Invariant: an acknowledged increment is counted exactly once, and any other at most once.
"""

from __future__ import annotations

import math
from collections import deque
from hashlib import blake2b
from typing import Final

import msgspec
from msgspec import Struct

from cluster.documents.handlers.increments import ADDERS_MAX, NOT_ASKED, IncrementBatch, decode_added, encode_additions
from cluster.documents.runtime import ADDED_CHANNEL, Code
from cluster.documents.state.values.tally import ADDED_MAX
from cluster.errors import InvalidPayload, InvalidRequest, UnknownDocument
from cluster.foundation.payloads import Payload, Relayed
from cluster.foundation.session.client import ClientSession
from cluster.foundation.session.client_events import (
    Answered,
    Connected,
    Event,
    Intent,
    Received,
    Settings,
    StreamLimits,
    Submitted,
    TimerFired,
)
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.identity import RANDOM_BYTES, new_identity
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.node.core.clients.streams import Streams
from cluster.node.core.context import CoreContext
from cluster.shard.apply.answers import failure_of_outcome
from cluster.shard.model.entries import ADDERS

SETTINGS: Final = Settings(operation_timeout_ms=5_000, reply_timeout_ms=15_000, lost_reply_ms=15_000)
"""The session's timeouts. `Streams` responds to every operation within 10 s."""

_TallyKey = tuple[str, str, str, int]
"""The address of a tally: space, key, tally name, and the epoch to which its increments are pinned."""


class Amount(Struct):
    """The payload of an ADD operation: the amount by which to increment a tally."""

    by: int = 1


_amount_of = msgspec.json.Decoder(Amount).decode


class _Sum:
    """A batch of coalesced increments to one tally, sent as a single message.

    by: the total increment of each principal.
    waiting: the operations to respond to when the message completes.
    """

    __slots__ = ("by", "total", "waiting")

    def __init__(self) -> None:
        self.by: dict[str, int] = {}
        self.total = 0
        self.waiting: list[tuple[int, Operation]] = []

    def takes(self, who: str, amount: int) -> bool:
        """Return whether this increment fits within the limits of one message."""
        return self.total + amount <= ADDED_MAX and (who in self.by or len(self.by) < ADDERS_MAX)


class TallyCoalescer:
    """A background task that coalesces local clients' tally increments into messages. Each tally has one message in flight."""

    def __init__(self, context: CoreContext, streams: Streams) -> None:
        self._cluster_time = context.cluster_time
        self._origin = f"{context.node} {context.liveness.generation}"
        self._streams = streams

        streams.answer_here(Kind.ADD, lambda number, operation: self._arrived.append((number, operation)))
        self._arrived: list[tuple[int, Operation]] = []
        """The increments received since the last tick, with their stream numbers."""

        self._number = 0
        """The number of the internal stream that carries the sums."""
        self._session = b""
        self._sessions = 0
        self._machine: ClientSession | None = None
        self._now_ms = 0.0

        self._sums: dict[_TallyKey, deque[_Sum]] = {}
        self._sent: dict[int, _TallyKey] = {}
        """The tallies whose first sum is in flight, by ticket."""
        self._ready: dict[_TallyKey, None] = {}
        """The tallies whose first sum is ready to be sent."""
        self._last_ticket = 0
        self._stirred = False
        """Whether the session was stepped outside `tick`, and so may have sent something."""

    @property
    def busy(self) -> bool:
        """Whether the next turn has something to send."""
        return bool(self._arrived or self._ready or self._stirred)

    @property
    def deadline_ms(self) -> float:
        """When the session's next timer fires."""
        wake_at_ms = None if self._machine is None else self._machine.wake_at_ms
        return math.inf if wake_at_ms is None else wake_at_ms

    def tick(self, now_ms: float) -> None:
        """Coalesce new increments, and send the next sum of each tally that has none in flight."""
        if not self.busy and now_ms < self.deadline_ms:
            return
        self._now_ms = now_ms
        self._stirred = False
        added = self._arrived
        self._arrived = []
        for number, operation in added:
            self._merge(number, operation)
        if self._ready:
            ready = self._ready
            self._ready = {}
            self._step(Submitted([self._intent(tally_key) for tally_key in ready]))
        elif self._machine is not None:
            self._step(TimerFired())

    def _handle_replies(self, _: int, events: list[Reply | Delta], now_ms: float) -> None:
        """Handle responses to sums."""
        self._now_ms = now_ms
        self._step(Received(events))
        self._stirred = True

    def _merge(self, number: int, operation: Operation) -> None:
        """Add an increment to the newest sum of its tally."""
        try:
            amount = _amount_of(operation.payload).by
        except msgspec.DecodeError:
            amount = 0
        if not 1 <= amount <= ADDED_MAX:
            error = InvalidPayload(f"an increment must be between 1 and {ADDED_MAX}", field="by")
            self._streams.reply(number, Reply(operation.id, failure=failure_of(error)))
            return

        tally_key = (operation.space, operation.key, operation.channel, operation.pin)
        who = operation.principal
        sums = self._sums.get(tally_key)
        if sums is None:
            sums = self._sums[tally_key] = deque([_Sum()])
            self._ready[tally_key] = None
        elif (len(sums) == 1 and tally_key not in self._ready) or not sums[-1].takes(who, amount):
            sums.append(_Sum())  # the first sum is in flight, or the last one is full

        newest = sums[-1]
        newest.by[who] = newest.by.get(who, 0) + amount
        newest.total += amount
        newest.waiting.append((number, operation))

    def _send_alone(self, number: int, operation: Operation) -> None:
        """Send an increment as an ordinary message from its client.

        It sends a copy, because the gateway shares the operation and would retry it if its kind were no longer ADD.
        """
        self._streams.submit(number, [msgspec.structs.replace(operation, kind=Kind.SEND.value)], self._now_ms)

    def _intent(self, tally_key: _TallyKey) -> Intent:
        self._last_ticket += 1
        self._sent[self._last_ticket] = tally_key
        space, key, tally, pin = tally_key
        payload = encode_additions(IncrementBatch(tally, self._sums[tally_key][0].by))
        return Intent(self._last_ticket, Kind.SEND.value, space, key, ADDED_CHANNEL, payload, epoch=pin)

    def _finish_sum(self, ticket: int, reply: Reply) -> None:
        """Respond to the clients of a completed sum, and release the next sum."""
        tally_key = self._sent.pop(ticket)
        sums = self._sums[tally_key]
        done = sums.popleft()
        if sums:
            self._ready[tally_key] = None
        else:
            del self._sums[tally_key]

        if reply.failure is not None:
            # An ordinary message may create the document, and has its sender's verdicts.
            needs_messages = reply.failure.reason in (UnknownDocument.reason, InvalidRequest.reason)
            for number, operation in done.waiting:
                if needs_messages:
                    self._send_alone(number, operation)
                else:
                    self._streams.reply(number, Reply(operation.id, failure=reply.failure))
            return

        added = decode_added(reply.payload)
        value = Relayed(msgspec.json.encode(added.value))
        denied = {
            who: failure_of_outcome(Kind.SEND, Code.DENIED, msgspec.json.encode(why))
            for who, why in added.denied.items()
            if why != NOT_ASKED
        }
        for number, operation in done.waiting:
            if added.denied.get(operation.principal) == NOT_ASKED:
                self._merge(number, operation)
                continue
            failure = denied.get(operation.principal)
            payload: Payload = value if failure is None else b""
            self._streams.reply(number, Reply(operation.id, reply.epoch, reply.index, payload, failure))

    # -- the session -------------------------------------------------------------------------------------------------

    def _step(self, event: Event) -> None:
        if self._machine is None:
            self._machine = ClientSession(self._make_session, lambda: 0.5, SETTINGS)
            self._number = self._streams.open(self._handle_replies)
            self._connect()

        assert self._machine is not None
        effects = self._machine.step(event, self._now_ms)
        for frame in effects.frames:
            self._session = frame.session or self._session
            for operation in frame.operations:
                operation.principal = ADDERS
                operation.session = self._session
            self._streams.submit(self._number, frame.operations, self._now_ms)

        for happened in effects.happened:
            assert isinstance(happened, Answered), "this stream has no watches"
            self._finish_sum(happened.ticket, happened.reply)
        if effects.disconnect:
            self._connect()

    def _connect(self) -> None:
        """Mark the session as connected, which resends unanswered sums. The local route to the leaders is always available."""
        assert self._machine is not None
        self._session = self._machine.session
        self._step(Connected(StreamLimits(), self._session))

    def _make_session(self) -> bytes:
        """Return a unique session ID. It is derived from the node's name and boot generation, which no other process shares."""
        self._sessions += 1
        unique = blake2b(f"{self._origin} {self._sessions}".encode(), digest_size=RANDOM_BYTES).digest()
        return new_identity(self._cluster_time.read(self._now_ms), unique)
