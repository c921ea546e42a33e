"""Sends what clients show each other (Presence) from a gateway's node to the leader, not faster than a connection may.

Of values that come faster only the last is sent on, when its time has come; the others are answered as if they had been. A
watch that is opened anywhere is opened with what it showed last.

Invariant: a connection sends at most one value in PRESENT_INTERVAL_MS; what it showed last reaches whoever serves its watch.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable

from cluster.core.clients.watches import Watch
from cluster.errors import InvalidRequest
from cluster.ids import NodeId, ShardId
from cluster.session.failures import failure_of
from cluster.session.operations import Kind, Operation, Reply

PRESENT_INTERVAL_MS = 33.0
"""Between two values of one connection."""

_NEVER = float("inf")
_NO_REPLIES: list[Reply] = []
_OVER = (_NEVER, None)
"""For a watch that is over."""


class PresenceForwarder:
    """Values of this node's streams. forward: hands operations of a stream to the node that serves a shard."""

    __slots__ = ("_due", "_forward", "_timers")

    def __init__(self, forward: Callable[[NodeId, ShardId, int, list[Operation]], None]) -> None:
        self._forward = forward
        self._due: dict[tuple[int, int], tuple[float, Watch]] = {}
        """By stream and watch: when its last value is sent."""
        self._timers: list[tuple[float, tuple[int, int]]] = []
        """The same as a heap. Timers of watches that are over stay in it until their time has come."""

    def route(
        self,
        number: int,
        watches: dict[int, Watch],
        operation: Operation,
        groups: dict[ShardId, list[Operation]],
        now_ms: float,
    ) -> list[Reply]:
        """A client shows something else: it goes to the leader with its frame, or is answered here and sent in time."""
        watch = watches.get(operation.watch)
        if watch is None:
            error = InvalidRequest(f"no watch {operation.watch} is open")
            return [Reply(operation.id, 0, 0, b"", failure_of(error))]
        watch.show(operation.shown)
        key = (number, operation.watch)
        due_ms = watch.presented_ms + PRESENT_INTERVAL_MS
        if watch.node is not None and not watch.opening and due_ms <= now_ms and key not in self._due:
            watch.presented_ms = now_ms
            groups.setdefault(watch.shard, []).append(operation)
            return _NO_REPLIES
        if watch.node is not None and key not in self._due:
            self._wait(key, watch, max(due_ms, now_ms))
        return [Reply(operation.id)]

    def _wait(self, key: tuple[int, int], watch: Watch, due_ms: float) -> None:
        self._due[key] = (due_ms, watch)
        heapq.heappush(self._timers, (due_ms, key))

    def send_due(self, now_ms: float) -> None:
        """Send the last values whose time has come; nobody waits for their answers."""
        while self._timers and self._timers[0][0] <= now_ms:
            at_ms, key = heapq.heappop(self._timers)
            due_ms, watch = self._due.get(key, _OVER)
            if watch is None or due_ms != at_ms:
                continue
            del self._due[key]
            if watch.node is None:
                continue  # it is opened with what it shows
            if watch.opening:
                self._wait(key, watch, now_ms + PRESENT_INTERVAL_MS)
                continue
            watch.presented_ms = now_ms
            wanted = watch.operation
            present = Operation(0, Kind.PRESENT.value, wanted.space, wanted.key, wanted.principal)
            present.watch, present.shown = key[1], wanted.presence.encode()
            self._forward(watch.node, watch.shard, key[0], [present])

    def drop(self, number: int, watch: int) -> None:
        """The watch is over."""
        if self._due:
            self._due.pop((number, watch), None)

    @property
    def deadline_ms(self) -> float:
        """When `send_due` has something to do."""
        return self._timers[0][0] if self._timers else _NEVER
