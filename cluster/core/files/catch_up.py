"""Lets a replica that moves wait until its new node has the large files, too. Otherwise several moves in a row could leave a
file behind on nodes that have left the shard. No move waits for a file that all reachable nodes lack. It could wait for ever,
because a lost node is removed only when its replicas have moved. A node that comes back keeps their files for an hour.

The leader asks the node while a move waits, so nobody has to tell it.
"""

from __future__ import annotations

import math
from typing import Final

from cluster.core.context import CoreContext
from cluster.errors import StorageDamaged
from cluster.ids import NodeId, ShardId
from cluster.shard.messages.files import FilesQuery, FilesReply
from cluster.shard.model.files import Files
from cluster.shard.replica import ShardReplica

ASK_AGAIN_MS: Final = 200.0
KNOWN_MS: Final = 10_000.0
"""How long an answer counts. The next step of a move comes within a second."""


class FileCatchUpTracker:
    """Of all shards that this node leads, or learns."""

    def __init__(self, context: CoreContext, files: Files) -> None:
        self._connected = context.connected
        self._liveness = context.liveness
        self._peers = context.peers
        self._replicas = context.replicas
        self._turn = context.turn
        self._files = files
        self._asked_ms: dict[tuple[ShardId, NodeId], float] = {}
        self._complete_ms: dict[tuple[ShardId, NodeId], float] = {}

    def has_all(self, replica: ShardReplica, node: NodeId, now_ms: float) -> bool:
        """Whether a node has all files that the documents of a shard name. Asks it, if that is not known."""
        name = (replica.id, node)
        if now_ms - self._complete_ms.get(name, -math.inf) < KNOWN_MS or not _names_any(replica):
            self._asked_ms.pop(name, None)
            return True
        self._complete_ms.pop(name, None)
        if now_ms - self._asked_ms.get(name, -math.inf) >= ASK_AGAIN_MS:
            self._asked_ms[name] = now_ms
            self._turn.send_now(node, FilesQuery(replica.id))
        return False

    def on_query(self, node: NodeId, item: FilesQuery, now_ms: float) -> None:
        """A leader waits for this node. Without an answer it asks again."""
        replica = self._replicas.get(item.shard)
        if replica is None or item.shard in self._files.unread or replica.stored.partial is not None:
            return
        files, asked = self._files, self._liveness.reachable(self._connected).intersection(self._peers) | {node}
        may_come = (
            hash for hash in files.lacking if hash not in files.gone and not asked.issubset(files.lacked_by.get(hash, ()))
        )
        if not any(map(replica.stored.names_file, may_come)):
            self._turn.send_when_durable(node, FilesReply(item.shard))

    def on_reply(self, node: NodeId, item: FilesReply, now_ms: float) -> None:
        """The node has them all."""
        if (item.shard, node) in self._asked_ms:
            self._complete_ms[item.shard, node] = now_ms


def _names_any(replica: ShardReplica) -> bool:
    """Whether some document of a shard names a large file."""
    try:
        return bool(replica.stored.named_files(b"", 1)[0])
    except StorageDamaged:
        return True  # the name is there, only its size cannot be read
