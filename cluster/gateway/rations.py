"""Gives the operations of a caller without an account to its session one by one, as there is room for their answers.

One frame can ask for a thousand views, and one turn of the node would make them all.

Invariant: the session gets the operations in the order in which they came.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from cluster.gateway.session import Session
from cluster.http2.untaken import READ_BYTES, WRITE_BYTES, Backlog
from cluster.v1 import documents_pb2 as wire

WAITING_MAX: Final = 256
WAITING_BYTES_MAX: Final = 256 * 1024
"""With more operations that wait, or more bytes of them, the client is not to be read."""
_ANSWER_BYTES: Final = {
    **dict.fromkeys(("grant", "unwatch", "present", "add"), 0),
    **dict.fromkeys(("create", "send", "delete", "answer"), WRITE_BYTES),
}
"""By the kind of an operation. All others read."""


class Rations:
    """Of one session over one connection."""

    def __init__(self, session: Session, backlog: Backlog) -> None:
        self._session = session
        self._backlog = backlog
        self._waiting: deque[tuple[bytes, int, int]] = deque()
        """Frames of one operation, with its id and what its answer counts. Encoded they take least memory."""
        self._waiting_bytes = 0
        self._open: set[int] = set()

    @property
    def is_full(self) -> bool:
        """Whether the client is not to be read."""
        return len(self._waiting) > WAITING_MAX or self._waiting_bytes > WAITING_BYTES_MAX

    def put(self, frame: wire.SessionRequest) -> None:
        """A frame has come. It has no runs."""
        if frame.HasField("open"):
            self._wait(wire.SessionRequest(open=frame.open), 0, 0)
        for operation in frame.operations:
            size = _ANSWER_BYTES.get(operation.WhichOneof("request") or "", READ_BYTES)
            self._wait(wire.SessionRequest(operations=[operation]), operation.id, size)

    def _wait(self, frame: wire.SessionRequest, identifier: int, size: int) -> None:
        encoded = frame.SerializeToString()
        self._waiting.append((encoded, identifier, size))
        self._waiting_bytes += len(encoded)

    def count(self) -> bool:
        """Events have come or left. Returns whether `go_on` has something to do."""
        for identifier in [each for each in self._open if not self._session.awaits(each)]:
            self._open.discard(identifier)
            self._backlog.hold((self, identifier), 0)
        self._backlog.hold(self, self._session.outgoing_bytes)
        return self._can_go_on

    @property
    def _can_go_on(self) -> bool:
        return bool(self._waiting) and (not (size := self._waiting[0][2]) or self._backlog.has_room(size))

    def go_on(self) -> None:
        """Submit what there is room for. Raises what `Session.take` raises."""
        while self._can_go_on:
            encoded, identifier, size = self._waiting.popleft()
            self._waiting_bytes -= len(encoded)
            if size:
                self._open.add(identifier)
                self._backlog.expect((self, identifier), size)
            self._session.take(wire.SessionRequest.FromString(encoded))
