"""Operations of this node's client streams that were sent to a leader on a peer and are not answered yet.

Invariant: an operation is in flight at one peer at a time. Watches are the exception: every peer that was asked may still open
them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from cluster.ids import NodeId, ShardId
from cluster.session.operations import Kind, Operation

REMOTE_OPERATION_TIMEOUT_MS, LOOK_EVERY_MS = 10_000.0, 250.0
STANDING_TIMEOUT_MS = 60_000.0
"""Of questions that wait until there is another answer. They are asked again then, in case one was forgotten."""
NO_SHARD = ShardId(-1)
"""Of operations that are for a certain node, whatever it leads."""

Key = tuple[int, int]
"""Stream and operation."""


_Owed = dict[Key, tuple[ShardId, float]]


class InflightOperations:
    """By peer, oldest first: where each operation went, and when. Those of `_standing` may take longer."""

    __slots__ = ("_by_node", "_looked_at_ms", "_standing")

    def __init__(self) -> None:
        self._by_node: dict[NodeId, _Owed] = {}
        self._standing: dict[NodeId, _Owed] = {}
        self._looked_at_ms = 0.0

    def sent(self, node: NodeId, number: int, shard: ShardId, operations: list[Operation], now_ms: float) -> None:
        """Operations of a stream are on their way to a peer."""
        stands = len(operations) == 1 and operations[0].kind == Kind.QUERY and operations[0].stays  # such a question is alone
        owed = (self._standing if stands else self._by_node).setdefault(node, {})
        for operation in operations:
            if operation.kind != Kind.UNWATCH:
                owed.pop((number, operation.id), None)  # oldest first: a watch that is opened again moves to the end
                owed[(number, operation.id)] = (shard, now_ms)

    def take(self, node: NodeId, number: int, operation: int) -> ShardId | None:
        """The peer has answered, or need not any more: says of which shard it was, None if nothing was owed."""
        for by_node in (self._by_node, self._standing):
            owed = by_node.get(node)
            found = owed.pop((number, operation), None) if owed else None
            if found is not None:
                return found[0]
        return None

    def take_anywhere(self, number: int, operation: int) -> None:
        """No peer needs to answer this operation any more."""
        for owed in (*self._by_node.values(), *self._standing.values()):
            owed.pop((number, operation), None)

    def take_all(self, node: NodeId) -> list[Key]:
        """Nothing more is expected of this peer."""
        return [*self._by_node.pop(node, ()), *self._standing.pop(node, ())]

    def take_misled(self, leaders: Mapping[ShardId, NodeId]) -> list[Key]:
        """What went to others than the leaders of these shards. Looks once at each operation, however many shards there are."""
        misled = []
        for node, owed in (*self._by_node.items(), *self._standing.items()):
            lost = [key for key, (shard, _) in owed.items() if leaders.get(shard, node) != node]
            for key in lost:
                del owed[key]
            misled += lost
        return misled

    def take_late(self, now_ms: float, hears: Callable[[NodeId], bool]) -> list[Key]:
        """What peers have sat on for too long; looked at now and then. hears: whether a peer still gets what this node sends.
        If not, it may never have got a standing question, and nobody would say that another node leads.
        """
        if now_ms - self._looked_at_ms < LOOK_EVERY_MS:
            return []
        self._looked_at_ms = now_ms
        deaf = [node for node in self._standing if not hears(node)]
        late = [key for node in deaf for key in self._standing.pop(node)]
        for by_node, timeout_ms in ((self._by_node, REMOTE_OPERATION_TIMEOUT_MS), (self._standing, STANDING_TIMEOUT_MS)):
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
