"""Tracks operations that local client streams have forwarded to a leader on another node and that await a response.

Invariant: an operation is in flight to at most one peer. Watches are the exception, because any peer that was sent a watch may
still open it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import repeat
from operator import attrgetter

from cluster.foundation.empty import NO_ENTRIES
from cluster.foundation.session.operations import LONG_POLLS, Kind, Operation, Reply
from cluster.ids import NodeId, ShardId

REMOTE_OPERATION_TIMEOUT_MS = 10_000.0
LOOK_EVERY_MS = 250.0
STANDING_TIMEOUT_MS = 60_000.0
"""The timeout for long-polling live queries. They are then resent, in case the leader has lost one."""
IDLE_TIMEOUT_MS = 600_000.0
"""The timeout for the long polls of workers with a key. It is longer still, because there may be one for each document."""
NO_SHARD = ShardId(-1)
"""The placeholder shard for operations that address a specific node instead of a leader."""

Key = tuple[int, int]
"""A stream number and an operation ID."""


_AwaitedReplies = dict[Key, tuple[ShardId, float]]
_UNWATCH = Kind.UNWATCH.value
_id = attrgetter("id")


class InflightOperations:
    """A table of the operations that were forwarded to peers and await a response.

    For each peer, it records every operation's shard and send time, oldest first. The long-poll requests of live queries have a
    longer timeout, so they are kept separately, in `_standing`, and those of workers with a key in `_idle`.
    """

    __slots__ = ("_by_node", "_idle", "_looked_at_ms", "_standing")

    def __init__(self) -> None:
        self._by_node: dict[NodeId, _AwaitedReplies] = {}
        self._standing: dict[NodeId, _AwaitedReplies] = {}
        self._idle: dict[NodeId, _AwaitedReplies] = {}
        self._looked_at_ms = 0.0

    def record_sent(self, node: NodeId, number: int, shard: ShardId, operations: list[Operation], now_ms: float) -> None:
        """Record that operations of a stream were sent to a peer."""
        by_node = self._by_node
        if len(operations) == 1 and operations[0].kind in LONG_POLLS and operations[0].stays:  # a long poll is sent alone
            by_node = self._standing if operations[0].kind == Kind.QUERY else self._idle
        owed = by_node.setdefault(node, {})
        keys = [(number, operation.id) for operation in operations if operation.kind != _UNWATCH]
        for key in owed.keys() & keys:
            del owed[key]  # keep the order by age: a reopened watch moves to the end
        owed.update(zip(keys, repeat((shard, now_ms))))

    def take(self, node: NodeId, number: int, operation: int) -> ShardId | None:
        """Remove an operation that was answered or canceled. Returns its shard, or None if it was not in flight to `node`."""
        for by_node in (self._by_node, self._standing, self._idle):
            owed = by_node.get(node)
            found = owed.pop((number, operation), None) if owed else None
            if found is not None:
                return found[0]
        return None

    def take_answered(self, node: NodeId, number: int, replies: list[Reply]) -> list[ShardId | None]:
        """Like `take`, for the operation of each reply."""
        owed = self._by_node.get(node, NO_ENTRIES)
        found = map(owed.pop, zip(repeat(number), map(_id, replies)), repeat(None))
        return [sent[0] if sent else self.take(node, number, reply.id) for reply, sent in zip(replies, found, strict=True)]

    def take_anywhere(self, number: int, operation: int) -> None:
        """Remove an operation, whichever peer it was sent to."""
        for owed in (*self._by_node.values(), *self._standing.values(), *self._idle.values()):
            owed.pop((number, operation), None)

    def take_all(self, node: NodeId) -> list[Key]:
        """Remove and return all operations in flight to a peer."""
        return [*self._by_node.pop(node, ()), *self._standing.pop(node, ()), *self._idle.pop(node, ())]

    def take_used_nodes(self) -> list[NodeId]:
        """Return the peers that have had an operation other than a long poll in flight since the last call."""
        used = list(self._by_node)
        self._by_node = {node: owed for node, owed in self._by_node.items() if owed}
        return used

    def take_misled(self, leaders: Mapping[ShardId, NodeId]) -> list[Key]:
        """Remove and return the operations sent to a node other than their shard's leader, in one pass for all shards."""
        misled = []
        for node, owed in (*self._by_node.items(), *self._standing.items(), *self._idle.items()):
            lost = [key for key, (shard, _) in owed.items() if leaders.get(shard, node) != node]
            for key in lost:
                del owed[key]
            misled += lost
        return misled

    def take_late(self, now_ms: float, hears: Callable[[NodeId], bool]) -> list[Key]:
        """Remove and return the operations that have timed out. The check runs at most every LOOK_EVERY_MS.

        hears: returns whether a peer still receives this node's messages. If not, its long polls expire immediately, because
        it may never have received them and nothing would signal a leader change.
        """
        if now_ms - self._looked_at_ms < LOOK_EVERY_MS:
            return []
        self._looked_at_ms = now_ms

        late: list[Key] = []
        for by_node in (self._standing, self._idle):
            for node in [node for node in by_node if not hears(node)]:
                late += by_node.pop(node)

        for by_node, timeout_ms in (
            (self._by_node, REMOTE_OPERATION_TIMEOUT_MS),
            (self._standing, STANDING_TIMEOUT_MS),
            (self._idle, IDLE_TIMEOUT_MS),
        ):
            for owed in by_node.values():
                older = []
                for key, (_, sent_ms) in owed.items():
                    if now_ms - sent_ms <= timeout_ms:
                        break
                    older.append(key)
                for key in older:
                    del owed[key]
                late += older
        return late
