"""Counts the calls that each gateway makes to the shards that this node leads, so that leaders can follow their clients.

A call is a batch of operations, which pays the round trips once. Only calls whose origin is independent of the leaders' places
count. Messages between documents come from another leader, and watches are reopened after each transfer: both would feed the
placement back into itself.
"""

from __future__ import annotations

from typing import Final

from cluster.foundation.session.operations import Consistency, Kind, Operation
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.model.entries import ADDERS, DOCUMENTS

_COUNTED: Final = frozenset((Kind.CREATE, Kind.SEND, Kind.DELETE, Kind.ANSWER, Kind.UPLOAD, Kind.READ, Kind.LIST, Kind.QUERY))


class CallCounter:
    """The number of calls by shard and gateway.

    enabled: whether calls are to be counted. In a single data center, they are not.
    """

    __slots__ = ("_calls", "enabled")

    def __init__(self) -> None:
        self.enabled = False
        self._calls: dict[ShardId, dict[NodeId, int]] = {}

    def count(self, shard: ShardId, gateway: NodeId, first: Operation) -> None:
        """Count a batch, given its first operation, if a client is waiting for this shard's leader."""
        is_internal = first.principal.endswith(DOCUMENTS) and first.principal != ADDERS
        needs_leader = first.kind != Kind.READ or first.consistency == Consistency.LINEARIZABLE
        if first.kind in _COUNTED and needs_leader and not is_internal and shard != SYSTEM_SHARD:
            calls = self._calls.setdefault(shard, {})
            calls[gateway] = calls.get(gateway, 0) + 1

    def take(self) -> dict[ShardId, dict[NodeId, int]]:
        """Return and reset the counts."""
        calls = self._calls
        self._calls = {}
        return calls
