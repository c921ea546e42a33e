"""In the end, replicas keep nothing for a watch or a stream that its gateway has ended.

Clients cannot see such an orphan, because the gateway drops what comes for it. But it keeps its document in memory, and counts
towards the shard's limit of viewers.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from cluster.shard.messages.ready import StreamKey

if TYPE_CHECKING:
    from cluster.core.clients.streams import LocalStream
    from cluster.shard.replica import ShardReplica


class Orphans(Checker):
    """See the module."""

    def behind(self) -> list[str]:
        replicas = [replica for node in self.world.running() for replica in node.core.replicas.values()]
        return [f"{replica.node} keeps {orphan}" for replica in replicas for orphan in self._orphans(replica)]

    def _orphans(self, replica: ShardReplica) -> Iterator[str]:
        for (key, watch), name in replica.fanout._by_watch.items():
            stream = self._stream(key)
            if self._hears(replica, key) and (stream is None or watch not in stream.watches):
                yield f"watch {watch} of stream {key} on {name}, which is over"
        totals = replica.request_tracker._batcher.cache.totals
        asking = totals.standing if totals is not None else []
        for key in (*replica.fanout.streams, *replica.request_tracker._reader.waiting_watches.streams, *asking):
            if self._hears(replica, key) and self._stream(key) is None:
                yield f"stream {key} in shard {replica.id}, which is closed"

    def _hears(self, replica: ShardReplica, key: StreamKey) -> bool:
        """Whether a stream's gateway can tell the replica anything. A faulty leader is cut off for a whole phase."""
        faulty = self.world.avoided
        return faulty is None or faulty.name not in (key[0], replica.node)

    def _stream(self, key: StreamKey) -> LocalStream | None:
        """A stream as its gateway has it. None if it is closed."""
        node = self.world.nodes[key[0]]
        return node.core.streams._streams.get(key[1]) if node.up else None
