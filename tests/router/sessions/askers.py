"""Callers that compete for a session's capacity, and their clock."""

from __future__ import annotations

from cluster.errors import Overloaded
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.router.sessions.fairness import FairBackend


class Clock:
    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


class Asker:
    """Sends over one stream, and keeps the reasons of refusals."""

    def __init__(self, fair: FairBackend, principal: str, stream_of: str | None = None) -> None:
        self.events: list[Reply | Delta] = []
        self.principal = principal
        self.stream = fair.open(self.events.extend, principal if stream_of is None else stream_of)

    def send(self, count: int, kind: Kind = Kind.READ, payload: bytes = b"{}") -> list[Reply]:
        """The refusals."""
        self.events.clear()
        self.stream.submit([Operation(n, kind.value, "text", "a", self.principal, "", payload) for n in range(1, count + 1)])
        replies = [event for event in self.events if isinstance(event, Reply) and event.failure is not None]
        return [reply for reply in replies if reply.failure is not None and reply.failure.reason == Overloaded.reason]
