"""Transfers a shard's entire state to a replica that needs it, while the shard continues to serve.

A snapshot is fuzzy rather than a point-in-time copy. Let S be the sender's applied index at the start. The sender first
checkpoints every changed document, a few per turn, so that all checkpoints on disk include the entries up to S. It then reads
them in key order. They may change in the meantime, so some include later entries. The receiver replays the log from S + 1 and
skips, for each document, the entries that its checkpoint already includes. Nothing is paused, copied or locked.

    leader                                        follower that needs compacted entries, or whose state is corrupt
      SnapshotOpening(point, floor)         ->
                                            <-    SnapshotPull(point, after)      once the previous chunk is durable
      SnapshotChunk(records, through, end)  ->
      ...                                         the last chunk switches generations in one batch
                                            <-    SnapshotClose(done)
    any peer                                <-    HistoryPull(first, last, after)
      HistoryChunk(rows)                    ->    until the history is complete

On a link with delay, the sender sends a window of chunks ahead of the requests (`cluster.node.core.snapshot.pipeline`).

Only the receiver tracks progress, and does so durably. If a chunk is lost, it repeats the request. After a broken connection or
a restart of either side, the leader sends a new offer, and the transfer resumes after the last stored checkpoint.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from cluster.errors import InvalidRequest
from cluster.ids import NodeId, ShardId
from cluster.node.core.bulk_links import BulkLinks
from cluster.node.core.containment import FaultBoundary
from cluster.node.core.snapshot.history import HistoryPuller
from cluster.node.core.snapshot.rate_limit import TokenBucket
from cluster.node.core.snapshot.receiver import MayDropRange, SnapshotReceiver
from cluster.node.core.snapshot.sender import CHUNK_BYTES, SnapshotSender
from cluster.shard.messages.ready import (
    HistoryPull,
    PullItem,
    ReadyBuilder,
    SnapshotChunk,
    SnapshotClose,
    SnapshotOpening,
    SnapshotPull,
    SnapshotRequest,
    TransferItem,
)
from cluster.shard.persistence.changed_documents import REQUESTED_MAX
from cluster.shard.replica import ShardReplica

NUMBER_MAX = 1 << 62
"""The largest valid number in a message. A frame can encode larger ones, but the storage format cannot."""


@dataclass(frozen=True, slots=True)
class TransferConfig:
    """The settings for snapshot and history transfers.

    bytes_per_second: the rate limit for all snapshots and history that this node sends.
    chunk_bytes: the size of one chunk.
    patience_ms: the initial timeout after which a request is retried, about one election timeout.
    history_ms: returns the longest history retention period of any space.
    """

    bytes_per_second: int = 64 * 1024 * 1024
    patience_ms: float = 1_000.0
    chunk_bytes: int = CHUNK_BYTES
    history_ms: Callable[[], float] = lambda: math.inf


class Transfers:
    """Manages all snapshot and history transfers of one node, in both directions.

    responds: see `SnapshotSender`.
    bucket: the rate limit for everything that this node sends in bulk.
    """

    def __init__(
        self, config: TransferConfig, responds: Callable[[NodeId], bool], now_ms: float, links: BulkLinks | None = None
    ) -> None:
        links = links or BulkLinks()
        self.bucket = TokenBucket(config.bytes_per_second, config.chunk_bytes, now_ms)
        self._sending = SnapshotSender(self.bucket, config.patience_ms, config.chunk_bytes, responds, links)
        self._receiving = SnapshotReceiver(config.patience_ms, links, config.chunk_bytes)
        self._history = HistoryPuller(config.patience_ms, config.history_ms, links, config.chunk_bytes)

    @property
    def installed(self) -> int:
        """The number of snapshots that this node has installed."""
        return self._receiving.installed

    @property
    def sent_bytes(self) -> int:
        """The total bytes of snapshots and history that this node has sent."""
        return self.bucket.charged

    def guard_narrowing(self, may_narrow: MayDropRange) -> None:
        """Set the check that a snapshot must pass if it is narrower than the replica that it replaces."""
        self._receiving.may_narrow = may_narrow

    def taken_ms(self, now_ms: float) -> float:
        """Return when another node last made progress on a snapshot from this node."""
        return self._sending.taken_ms(now_ms)

    def deadline_ms(self, now_ms: float) -> float:
        """Return when `tick` next has work."""
        return min(self._sending.deadline_ms(now_ms), self._receiving.deadline_ms, self._history.deadline_ms)

    def tick(self, now_ms: float, turn: ReadyBuilder, work_for: FaultBoundary) -> list[ShardReplica]:
        """Send the chunks and requests that are due. Returns the replicas whose state changed because a transfer failed."""
        self._sending.tick(now_ms, turn, work_for)
        self._receiving.tick(now_ms, turn, work_for)
        self._history.tick(now_ms, turn, work_for)
        return self._sending.take_failed()

    def start(self, replica: ShardReplica, now_ms: float, turn: ReadyBuilder) -> None:
        """Start the transfers that a leader's Raft instance has requested."""
        for peer in replica.take_snapshots_wanted():
            self._sending.open(replica, peer, now_ms, turn)

    def look_after(self, replica: ShardReplica, now_ms: float, turn: ReadyBuilder) -> None:
        """Request the snapshot or history that a corrupt or incomplete replica needs. Called during housekeeping."""
        self._receiving.look_after(replica, turn)
        self._history.look_after(replica, now_ms)

    def on_item(self, replica: ShardReplica, item: TransferItem | PullItem, now_ms: float, turn: ReadyBuilder) -> None:
        """Handle a message from another replica of this shard. Raises InvalidRequest if its numbers are out of range."""
        check_item(item)
        if isinstance(item, SnapshotPull):
            self._sending.on_pull(replica, item, now_ms, turn)
        elif isinstance(item, SnapshotChunk):
            self._receiving.on_chunk(replica, item, now_ms, turn)
            self._history.look_after(replica, now_ms)
        elif isinstance(item, SnapshotOpening):
            self._receiving.on_opening(replica, item, now_ms, turn)
        elif isinstance(item, SnapshotClose):
            self._sending.on_close(replica, item, now_ms, turn)
            self._receiving.on_close(replica, item)
        elif isinstance(item, SnapshotRequest):
            self._sending.on_request(replica, item.sender, now_ms, turn)
        elif isinstance(item, HistoryPull):
            self._sending.on_history_pull(replica, item, now_ms, turn)
        else:
            self._history.on_chunk(replica, item, now_ms, turn)

    def node_connected(self, node: NodeId, now_ms: float) -> None:
        """Retry history requests now that `node` has connected."""
        self._history.node_connected(node, now_ms)

    def node_lost(self, node: NodeId, now_ms: float, turn: ReadyBuilder, work_for: FaultBoundary) -> None:
        """Abandon the outgoing snapshots and the history requests for a node, because messages to and from it may be lost."""
        self._sending.node_lost(node, now_ms, turn, work_for)
        self._history.node_lost(node, now_ms)

    def sender_lost(self, node: NodeId, replicas: Mapping[ShardId, ShardReplica]) -> None:
        """End the snapshot transfers that this node is receiving from `node`."""
        self._receiving.sender_lost(node, replicas)

    def forget(self, shard: ShardId) -> None:
        """End the transfers of a local replica that was stopped."""
        self._sending.forget(shard)
        self._receiving.forget(shard)
        self._history.forget(shard)


def check_item(item: TransferItem | PullItem) -> None:
    """Raise InvalidRequest unless every number is in its range."""
    numbers: list[int] = []
    if isinstance(item, SnapshotOpening):
        numbers = [item.term, item.transfer, item.point, item.floor]
    elif isinstance(item, SnapshotPull):
        numbers = [item.transfer, item.point]
    elif isinstance(item, SnapshotChunk):
        numbers = [item.term, item.transfer, item.through]
    elif isinstance(item, SnapshotClose):
        numbers = [item.transfer]
    elif isinstance(item, HistoryPull):
        numbers = [item.first, item.last]
        if len(item.documents or ()) > REQUESTED_MAX:
            raise InvalidRequest(f"a request for history must list at most {REQUESTED_MAX} documents")

    if any(not 0 <= number <= NUMBER_MAX for number in numbers):
        raise InvalidRequest(f"numeric fields of a snapshot message must be between 0 and {NUMBER_MAX}")
