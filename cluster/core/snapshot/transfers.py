"""Transfers a whole shard's state to a replica that lacks it, while the shard continues to serve.

A snapshot is not a copy at one instant. The sender first saves every changed record, some in each turn, so that no record on
disk lacks an entry up to S, its applied index when it began. Then it reads them in key order. Records may change meanwhile, so
some contain later entries. The receiver replays the log from S + 1 and skips, for each document, the entries that its record
already contains. So nothing is paused, copied or locked.

    leader                                        follower that lacks what the log no longer has, or whose state is damaged
      SnapshotOpening(point, floor)         ->
                                            <-    SnapshotPull(point, after)      after the sync of what came before
      SnapshotChunk(records, through, end)  ->
      ...                                         the chunk with the end switches generations in one batch
                                            <-    SnapshotClose(done)
    any peer                                <-    HistoryPull(first, last, after)
      HistoryChunk(rows)                    ->    until nothing is lacking

Only the receiver tracks the progress of a transfer, durably. If a chunk is lost, it repeats the request. After a broken
connection or a restart of either side, the leader sends a new opening, and the transfer continues after the last stored record.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from cluster.core.containment import WorkFor
from cluster.core.snapshot.history import HistoryPuller
from cluster.core.snapshot.rate_limit import TokenBucket
from cluster.core.snapshot.receiver import SnapshotReceiver
from cluster.core.snapshot.sender import CHUNK_BYTES, SnapshotSender
from cluster.empty import NO_ITEMS
from cluster.errors import InvalidRequest
from cluster.ids import NodeId, ShardId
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
from cluster.shard.replica import ShardReplica

NUMBER_MAX = 1 << 62
"""The highest valid number in a message. A frame can contain larger ones, but the storage format cannot."""


@dataclass(frozen=True, slots=True)
class TransferConfig:
    """bytes_per_second: limit for all snapshots and history that this node sends. chunk_bytes: size of one chunk.
    patience_ms: how long to wait for an answer before the request is repeated; about an election timeout. history_ms: how old
    history gets at least, where it is kept longest.
    """

    bytes_per_second: int = 64 * 1024 * 1024
    patience_ms: float = 1_000.0
    chunk_bytes: int = CHUNK_BYTES
    history_ms: Callable[[], float] = lambda: math.inf


class Transfers:
    """All snapshot transfers of one node, in both directions. responds: see `SnapshotSender`."""

    def __init__(self, config: TransferConfig, responds: Callable[[NodeId], bool], now_ms: float) -> None:
        self._bucket = TokenBucket(config.bytes_per_second, config.chunk_bytes, now_ms)
        self._sending = SnapshotSender(self._bucket, config.patience_ms, config.chunk_bytes, responds)
        self._receiving = SnapshotReceiver(config.patience_ms)
        self._history = HistoryPuller(config.patience_ms, config.history_ms)

    @property
    def installed(self) -> int:
        """How many snapshots this node has switched to."""
        return self._receiving.installed

    @property
    def sent_bytes(self) -> int:
        """How many bytes of snapshots and history this node has sent."""
        return self._bucket.charged

    def taken_ms(self, now_ms: float) -> float:
        """When another node last got further with a snapshot from here."""
        return self._sending.taken_ms(now_ms)

    def deadline_ms(self, now_ms: float) -> float:
        """When `tick` has something to do."""
        return min(self._sending.deadline_ms(now_ms), self._receiving.deadline_ms, self._history.deadline_ms)

    def tick(self, now_ms: float, turn: ReadyBuilder, work_for: WorkFor) -> list[ShardReplica]:
        """Send the chunks and requests that are due. Returns replicas of which a transfer failed: their state changed."""
        self._sending.tick(now_ms, turn, work_for)
        self._receiving.tick(now_ms, turn, work_for)
        self._history.tick(now_ms, turn, work_for)
        return self._sending.take_failed()

    def start(self, replica: ShardReplica, now_ms: float, turn: ReadyBuilder) -> None:
        """Begin the transfers that a leader's Raft core asked for."""
        wanted = replica.snapshots_wanted
        replica.snapshots_wanted = NO_ITEMS
        for peer in wanted:
            self._sending.open(replica, peer, now_ms, turn)

    def look_after(self, replica: ShardReplica, now_ms: float, turn: ReadyBuilder) -> None:
        """Ask for what a damaged or incomplete replica lacks. Called at its housekeeping."""
        self._receiving.look_after(replica, turn)
        self._history.look_after(replica, now_ms)

    def on_item(self, replica: ShardReplica, item: TransferItem | PullItem, now_ms: float, turn: ReadyBuilder) -> None:
        """Take a message from another replica of this shard. Raises InvalidRequest if its numbers are not valid."""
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
            self._sending.on_history_pull(replica, item, turn)
        else:
            self._history.on_chunk(replica, item, now_ms, turn)

    def node_connected(self, node: NodeId, now_ms: float) -> None:
        """That node can be asked again."""
        self._history.node_connected(node, now_ms)

    def node_lost(self, node: NodeId, now_ms: float, turn: ReadyBuilder, work_for: WorkFor) -> None:
        """Messages to and from that node may be lost."""
        self._sending.node_lost(node, now_ms, turn, work_for)
        self._history.node_lost(node, now_ms)

    def sender_lost(self, node: NodeId, replicas: Mapping[ShardId, ShardReplica]) -> None:
        """End the snapshots that this node receives from that one."""
        self._receiving.sender_lost(node, replicas)

    def forget(self, shard: ShardId) -> None:
        """This node's replica of the shard was stopped: end its transfers."""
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
    if any(not 0 <= number <= NUMBER_MAX for number in numbers):
        raise InvalidRequest(f"numbers of a transfer are 0 to {NUMBER_MAX}")
