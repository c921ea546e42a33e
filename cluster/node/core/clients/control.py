"""A queue for admin requests that one node forwards to another, usually to the leader of a shard.

The requests travel like client operations, with `Kind.CONTROL`. The driver takes them from this queue and executes them against
the node core.

Invariant: each request gets exactly one response, either from `answer` or as a rejection.
"""

from __future__ import annotations

from cluster.errors import Overloaded
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.shard.messages.ready import ReadyBuilder, StreamKey

WAITING_MAX = 256
"""The maximum number of queued requests."""


class ControlCalls:
    """A bounded queue of admin requests that other nodes have forwarded to this node for execution."""

    def __init__(self, turn: ReadyBuilder) -> None:
        self._turn = turn
        self._waiting: list[tuple[StreamKey, Operation]] = []

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def take(self) -> list[tuple[StreamKey, Operation]]:
        """Remove and return all queued requests. The caller must respond to each."""
        taken = self._waiting
        self._waiting = []
        return taken

    def take_requests(self, stream: StreamKey, operations: list[Operation]) -> list[Operation]:
        """Queue the admin requests among `operations`, and return the other operations."""
        for operation in operations:
            if operation.kind != Kind.CONTROL:
                continue
            if len(self._waiting) < WAITING_MAX:
                self._waiting.append((stream, operation))
            else:
                error = Overloaded("too many admin requests are queued", retry_after_ms=100, bound="waiting_max")
                self.answer(stream, Reply(operation.id, failure=failure_of(error)))
        return [operation for operation in operations if operation.kind != Kind.CONTROL]

    def answer(self, stream: StreamKey, reply: Reply) -> None:
        """Send the response to a request with the next turn."""
        self._turn.reply(stream, reply)
