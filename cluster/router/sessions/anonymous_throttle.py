"""Backpressure for anonymous sessions: operations are submitted one at a time, as memory for their responses frees up.

Otherwise a single frame could request a thousand views, and the node would compute them all in one turn.

Invariant: the session receives the operations in arrival order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final, NamedTuple

from cluster.errors import InvalidRequest
from cluster.foundation.http2.server.response_budget import READ_BYTES, WRITE_BYTES, Backlog
from cluster.router.limits import NUMBER_MAX
from cluster.router.sessions.frames import Send
from cluster.router.sessions.session import Session
from cluster.v1 import documents_pb2 as wire

WAITING_MAX: Final = 256
WAITING_BYTES_MAX: Final = 256 * 1024
"""Above this many queued frames or bytes, the gateway stops reading from the client."""
_ANSWER_BYTES: Final = {
    **dict.fromkeys(("grant", "unwatch", "present", "add"), 0),
    **dict.fromkeys(("create", "send", "delete", "answer"), WRITE_BYTES),
}
"""The response size to reserve, by kind of operation. All other kinds count as reads."""


class _ThrottledOperation(NamedTuple):
    """One operation of an anonymous session that is being throttled, wrapped in a session frame of its own.

    answer_bytes: the size to reserve for its response until the response is ready.
    """

    frame: wire.SessionRequest
    identifier: int
    answer_bytes: int


class AnonymousSessionThrottle:
    """A backpressure queue for one anonymous session.

    It holds the session's operations back, and releases them in order as memory for their responses becomes available.
    """

    def __init__(self, session: Session, backlog: Backlog) -> None:
        self._session = session
        self._backlog = backlog
        self._next: _ThrottledOperation | None = None
        self._rest: Iterator[_ThrottledOperation] = iter(())
        """The remaining operations of the current frame."""
        self._waiting: deque[bytes] = deque()
        """The queued frames, kept encoded to save memory."""
        self._waiting_bytes = 0
        self._open: set[int] = set()

    @property
    def is_full(self) -> bool:
        """Whether the gateway must stop reading from the client."""
        return len(self._waiting) > WAITING_MAX or self._waiting_bytes > WAITING_BYTES_MAX

    @property
    def is_empty(self) -> bool:
        """Whether every received operation has been submitted to the session."""
        return self._next is None and not self._waiting

    def close(self) -> None:
        """Release the budget of a session that ends before its connection. Pending reservations stay until they time out."""
        self._backlog.hold(self, 0)

    def put(self, frame: wire.SessionRequest) -> None:
        """Enqueue a received frame."""
        self._waiting.append(frame.SerializeToString())
        self._waiting_bytes += len(self._waiting[-1])

    def take_send(self, request: Send) -> bool:
        """Like `Session.take_send`, but also return False if the message has to wait."""
        if not (self.is_empty and self._backlog.has_room(WRITE_BYTES) and self._session.take_send(request)):
            return False
        self._reserve(request.id, WRITE_BYTES)
        return True

    def _reserve(self, identifier: int, size: int) -> None:
        self._open.add(identifier)
        self._backlog.expect((self, identifier), size)

    def count(self) -> bool:
        """Update the budget after events were queued or written. Returns whether `go_on` can make progress."""
        for identifier in [each for each in self._open if not self._session.awaits(each)]:
            self._open.discard(identifier)
            self._backlog.hold((self, identifier), 0)
        self._backlog.hold(self, self._session.outgoing_bytes)
        return self._can_go_on

    @property
    def _can_go_on(self) -> bool:
        if self._next is None:
            return bool(self._waiting)
        return not self._next.answer_bytes or self._backlog.has_room(self._next.answer_bytes)

    def go_on(self) -> None:
        """Submit as many operations as the budget allows. Raises InvalidRequest, and any error from `Session.take`."""
        while self._can_go_on:
            if self._next is None:
                self._waiting_bytes -= len(self._waiting[0])
                self._rest = _one_by_one(wire.SessionRequest.FromString(self._waiting.popleft()))
            else:
                frame, identifier, size = self._next
                if size:
                    self._reserve(identifier, size)
                self._session.take(frame)
            self._next = next(self._rest, None)


def _one_by_one(frame: wire.SessionRequest) -> Iterator[_ThrottledOperation]:
    """Split a frame into frames of one operation each. Raises InvalidRequest."""
    if frame.HasField("open"):
        yield _ThrottledOperation(wire.SessionRequest(open=frame.open), 0, 0)
    for operation in frame.operations:
        size = _ANSWER_BYTES.get(operation.WhichOneof("request") or "", READ_BYTES)
        yield _ThrottledOperation(wire.SessionRequest(operations=[operation]), operation.id, size)
    for run in frame.sends:
        if max(run.first_id, run.first_sequence) > NUMBER_MAX:
            raise InvalidRequest(f"first_id and first_sequence must be at most {NUMBER_MAX}")
        for offset, payload in enumerate(run.payloads):
            single = wire.SendRun(
                document=run.document, channel=run.channel, acked_through=run.acked_through, payloads=[payload]
            )
            single.first_id = run.first_id + offset
            single.first_sequence = run.first_sequence + offset
            if run.keys:
                single.keys.extend(run.keys[offset : offset + 1] or [""])  # a missing key must not select the other form
                single.sequences.extend(run.sequences[offset : offset + 1])
                single.acknowledgments.extend(run.acknowledgments[offset : offset + 1])
            yield _ThrottledOperation(wire.SessionRequest(sends=[single]), single.first_id, WRITE_BYTES)
