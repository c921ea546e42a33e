"""Checks that replicas eventually release all state for a watch or stream that its gateway has closed.

An orphaned watch is invisible to clients, because the gateway drops its events, but it pins its document in memory and counts
toward the shard's viewer limit.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from cluster.shard.messages.ready import StreamKey

if TYPE_CHECKING:
    from cluster.node.core.clients.streams import LocalStream
    from cluster.shard.replica import ShardReplica


class Orphans(Checker):
    """A checker that verifies that replicas do not leak watches or streams that their gateways have closed."""

    def behind(self) -> list[str]:
        replicas = [replica for node in self.world.running() for replica in node.core.replicas.values()]
        return [f"{replica.node} keeps {orphan}" for replica in replicas for orphan in self._orphans(replica)]

    def _orphans(self, replica: ShardReplica) -> Iterator[str]:
        for (key, watch), name in replica.fanout._by_watch.items():
            stream = self._stream(key)
            if self._hears(replica, key) and (stream is None or watch not in stream.watches):
                yield f"watch {watch} of stream {key} on {name}, which has ended"
        totals = replica.reader.totals
        asking = totals.standing if totals is not None else []
        for key in (*replica.fanout.streams, *replica.read_server.reader.waiting.watches.streams, *asking):
            if self._hears(replica, key) and self._stream(key) is None:
                yield f"stream {key} in shard {replica.id}, which is closed"

    def _hears(self, replica: ShardReplica, key: StreamKey) -> bool:
        """Whether a stream's gateway can reach the replica. A faulty leader is unreachable for a whole phase."""
        faulty = self.world.avoided
        return faulty is None or faulty.name not in (key[0], replica.node)

    def _stream(self, key: StreamKey) -> LocalStream | None:
        """The gateway's state for a stream, or None if the stream is closed."""
        node = self.world.gateway(key[0])
        return node.core.clients.streams._streams.get(key[1]) if node.up else None
