"""Gives the operations of a caller without an account to its session one by one, as there is room for their answers.

One frame can ask for a thousand views, and one turn of the node would make them all.

Invariant: the session gets the operations in the order in which they came.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final, NamedTuple

from cluster.errors import InvalidRequest
from cluster.gateway.limits import NUMBER_MAX
from cluster.gateway.session import Session
from cluster.http2.untaken import READ_BYTES, WRITE_BYTES, Backlog
from cluster.v1 import documents_pb2 as wire

WAITING_MAX: Final = 256
WAITING_BYTES_MAX: Final = 256 * 1024
"""With more frames that wait, or more bytes of them, the client is not to be read."""
_ANSWER_BYTES: Final = {
    **dict.fromkeys(("grant", "unwatch", "present", "add"), 0),
    **dict.fromkeys(("create", "send", "delete", "answer"), WRITE_BYTES),
}
"""By the kind of an operation. All others read."""


class _Ration(NamedTuple):
    """A frame of one operation. answer_bytes: what its answer counts until it is made."""

    frame: wire.SessionRequest
    identifier: int
    answer_bytes: int


class AnonymousSessionThrottle:
    """Of one session over one connection."""

    def __init__(self, session: Session, backlog: Backlog) -> None:
        self._session = session
        self._backlog = backlog
        self._next: _Ration | None = None
        self._rest: Iterator[_Ration] = iter(())
        """Of the frame that is being taken."""
        self._waiting: deque[bytes] = deque()
        """Further frames. Encoded they take least memory."""
        self._waiting_bytes = 0
        self._open: set[int] = set()

    @property
    def is_full(self) -> bool:
        """Whether the client is not to be read."""
        return len(self._waiting) > WAITING_MAX or self._waiting_bytes > WAITING_BYTES_MAX

    @property
    def is_empty(self) -> bool:
        """Whether the session has all that came."""
        return self._next is None and not self._waiting

    def close(self) -> None:
        """The session has ended, and its connection goes on. Answers that are being made count until they are late."""
        self._backlog.hold(self, 0)

    def put(self, frame: wire.SessionRequest) -> None:
        """A frame has come."""
        self._waiting.append(frame.SerializeToString())
        self._waiting_bytes += len(self._waiting[-1])

    def count(self) -> bool:
        """Events have come or left. Returns whether `go_on` has something to do."""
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
        """Submit what there is room for. Raises InvalidRequest, and what `Session.take` raises."""
        while self._can_go_on:
            if self._next is None:
                self._waiting_bytes -= len(self._waiting[0])
                self._rest = _one_by_one(wire.SessionRequest.FromString(self._waiting.popleft()))
            else:
                frame, identifier, size = self._next
                if size:
                    self._open.add(identifier)
                    self._backlog.expect((self, identifier), size)
                self._session.take(frame)
            self._next = next(self._rest, None)


def _one_by_one(frame: wire.SessionRequest) -> Iterator[_Ration]:
    """Raises InvalidRequest."""
    if frame.HasField("open"):
        yield _Ration(wire.SessionRequest(open=frame.open), 0, 0)
    for operation in frame.operations:
        size = _ANSWER_BYTES.get(operation.WhichOneof("request") or "", READ_BYTES)
        yield _Ration(wire.SessionRequest(operations=[operation]), operation.id, size)
    for run in frame.sends:
        if max(run.first_id, run.first_sequence) > NUMBER_MAX:
            raise InvalidRequest(f"a run begins at an id or a sequence above {NUMBER_MAX}")
        for place, payload in enumerate(run.payloads):
            one = wire.SendRun(document=run.document, channel=run.channel, acked_through=run.acked_through, payloads=[payload])
            one.first_id, one.first_sequence = run.first_id + place, run.first_sequence + place
            yield _Ration(wire.SessionRequest(sends=[one]), one.first_id, WRITE_BYTES)
