"""Forwards presence updates from a gateway to shard leaders, with a rate limit per connection.

Updates that exceed the rate are coalesced: only the latest is forwarded when the interval ends, but all are acknowledged. A
watch is always opened or reopened with its latest presence value.

Invariant: a connection forwards at most one value per PRESENT_INTERVAL_MS, and its latest value reaches the node that serves
its watch.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable

from cluster.errors import InvalidRequest
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import NodeId, ShardId
from cluster.node.core.clients.watches import Watch

PRESENT_INTERVAL_MS = 33.0
"""The minimum interval between two presence updates from one connection."""

_NEVER = float("inf")
_NO_REPLIES: list[Reply] = []
_OVER = (_NEVER, None)
"""The lookup default for a watch that has ended."""


class PresenceForwarder:
    """A rate limiter that coalesces the presence updates of local clients and forwards them to shard leaders.

    forward: sends a stream's operations to the node that serves a shard.
    """

    __slots__ = ("_due", "_forward", "_timers")

    def __init__(self, forward: Callable[[NodeId, ShardId, int, list[Operation]], None]) -> None:
        self._forward = forward
        self._due: dict[tuple[int, int], tuple[float, Watch]] = {}
        """For each stream and watch, when to send its pending value."""
        self._timers: list[tuple[float, tuple[int, int]]] = []
        """The same deadlines as a heap. Entries for ended watches remain until they expire."""

    def route(
        self,
        number: int,
        watches: dict[int, Watch],
        operation: Operation,
        groups: dict[ShardId, list[Operation]],
        now_ms: float,
    ) -> list[Reply]:
        """Add a presence update to `groups` for immediate forwarding, or acknowledge it locally and forward it later."""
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
        """Forward the pending values that are due. Their responses are ignored."""
        while self._timers and self._timers[0][0] <= now_ms:
            at_ms, key = heapq.heappop(self._timers)
            due_ms, watch = self._due.get(key, _OVER)
            if watch is None or due_ms != at_ms:
                continue
            del self._due[key]
            if watch.node is None:
                continue  # reopening the watch will carry the value
            if watch.opening:
                self._wait(key, watch, now_ms + PRESENT_INTERVAL_MS)
                continue
            watch.presented_ms = now_ms
            wanted = watch.operation
            present = Operation(0, Kind.PRESENT.value, wanted.space, wanted.key, wanted.principal)
            present.watch = key[1]
            present.shown = wanted.presence.encode()
            self._forward(watch.node, watch.shard, key[0], [present])

    def drop(self, number: int, watch: int) -> None:
        """Discard the pending value of a watch that has ended."""
        if self._due:
            self._due.pop((number, watch), None)

    @property
    def deadline_ms(self) -> float:
        """When `send_due` next has work."""
        return self._timers[0][0] if self._timers else _NEVER
