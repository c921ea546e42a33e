"""Transfers command history from retired copies to the replicas that are missing it.

A retired copy is in no configuration, so a replica learns of it from its `CopyQuery`. The replica turns to it only once the
shard's members have stopped supplying rows. Progress is not stored, so a restart repeats the transfer.

The copy first applies its committed entries (`cluster.node.core.replicas.retired_replays`).

Invariant: the entries that a copy cannot apply stay in the gap. The replica is then like one that had applied as much as the
copy before it got a snapshot: an erasure in the rest of the gap deletes the copied rows when it arrives.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Protocol

from msgspec.structs import replace

from cluster.errors import InvalidName, StorageDamaged
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.context import CoreContext
from cluster.node.core.snapshot.rate_limit import TokenBucket
from cluster.raft.messages import SnapshotMeta
from cluster.shard.messages.copies import Label, RetiredHistoryChunk, RetiredHistoryPull
from cluster.shard.persistence.snapshot import MissingHistory, read_history
from cluster.shard.recovery.surveys import NO_GAP
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.history import HistoryStore

IDLE_OFFERS = 3
"""The consecutive offers, about one per second, during which no rows may arrive before a replica asks a retired copy."""


class ReplayStatus(Enum):
    """The state of a copy's replay after a step."""

    RUNNING = auto()
    STALLED = auto()
    ENDED = auto()


class Replays(Protocol):
    """The component that applies the remaining entries of retired copies."""

    def step(self, storage_id: ShardId, committed: SnapshotMeta, now_ms: float) -> ReplayStatus: ...

    def forget_destroyed(self) -> None: ...


@dataclass(slots=True)
class _Source:
    """A replica's progress with one retired copy.

    arrivals: the replica's `history_arrivals` at the last offer.
    idle: the offers since that number last changed.
    pull: the outstanding request, if any.
    """

    arrivals: int = -1
    idle: int = 0
    pull: RetiredHistoryPull | None = None
    is_drained: bool = False


class RetiredHistory:
    """The sender and receiver of the history in retired copies. It shares the rate limit of the node's other transfers.

    storage_id_with: returns the storage ID of the local retired copy that has a label, if there is one.
    history_of: opens the history under a storage ID.
    """

    def __init__(
        self,
        context: CoreContext,
        bucket: TokenBucket,
        chunk_bytes: int,
        storage_id_with: Callable[[Label], ShardId | None],
        history_of: Callable[[ShardId], HistoryStore],
        replays: Replays,
    ) -> None:
        self._context = context
        self._bucket = bucket
        self._chunk_bytes = chunk_bytes
        self._storage_id_with = storage_id_with
        self._history_of = history_of
        self._replays = replays
        self._sources: dict[ShardId, tuple[ShardReplica, dict[tuple[NodeId, Label], _Source]]] = {}
        self._requests: dict[tuple[NodeId, ShardId], RetiredHistoryPull] = {}

    # -- receiving ---------------------------------------------------------------------------------------------------

    def offer(self, replica: ShardReplica, node: NodeId, label: Label) -> bool:
        """Note a retired copy whose entries a replica has. Returns whether the replica has received all of its rows."""
        lacking = replica.stored.lacking
        if lacking is None or not label.is_intact or lacking.first >= label.index:
            return False
        if self._sources.get(replica.id, (None,))[0] is not replica:
            self._sources[replica.id] = replica, {}
        source = self._sources[replica.id][1].setdefault((node, label), _Source())
        source.idle = source.idle + 1 if source.arrivals == replica.stored.history_arrivals else 0
        source.arrivals = replica.stored.history_arrivals
        if source.idle >= IDLE_OFFERS and not source.is_drained:
            is_current = source.pull is not None and (source.pull.first, source.pull.last) == (lacking.first, lacking.last)
            self._pull(replica, node, label, source, source.pull.after if source.pull and is_current else lacking.after)
        return source.is_drained and min(lacking.last, label.index) <= label.history_through

    def _pull(self, replica: ShardReplica, node: NodeId, label: Label, source: _Source, after: bytes) -> None:
        lacking = replica.stored.lacking
        assert lacking is not None, "only missing history is requested"
        source.pull = RetiredHistoryPull(replica.id, label, lacking.first, lacking.last, after)
        request = source.pull
        raft = replica.raft
        is_same_log = replica.shard.start == label.log_start  # a child's later terms say nothing about its parent's log
        if is_same_log and after == lacking.after and label.history_through < min(lacking.last, label.index):
            request = replace(request, committed=raft.snapshot_at(raft.commit_index))
        if node == self._context.node:
            self.on_pull(node, request, 0.0)
        else:
            self._context.turn.send_after_sync(node, request)

    def on_chunk(self, node: NodeId, item: RetiredHistoryChunk, now_ms: float) -> None:
        """Store the rows that a replica has requested, and request the next ones."""
        replica, sources = self._sources.get(item.shard, (None, {}))
        pull = item.pull
        source = sources.get((node, pull.label))
        if replica is None or source is None or source.pull != pull or replica is not self._context.replicas.get(item.shard):
            return

        stored = replica.stored
        turn = self._context.turn
        lacking = stored.lacking
        if lacking is None or (lacking.first, lacking.last) != (pull.first, pull.last) or not _may_write(replica):
            return

        try:
            stored.write_history(item.rows, lacking.after, turn)
        except InvalidName:
            return
        if item.through:
            self._pull(replica, node, pull.label, source, item.through)
            return

        source.pull = None
        source.is_drained = True
        if _has_all_hashes(replica, pull.label) and not stored.ahead_of_log:
            through = pull.label.history_through
            gaps = [gap for gap in (pull.label.history_gap, (through, pull.last)) if gap[0] < gap[1]] or [NO_GAP]
            first = min(gap[0] for gap in gaps)
            last = max(gap[1] for gap in gaps)
            stored.lack_only(LogIndex(first), LogIndex(last), turn)
        self._context.schedule.moved[replica.id] = None

    # -- sending -----------------------------------------------------------------------------------------------------

    def on_pull(self, node: NodeId, item: RetiredHistoryPull, now_ms: float) -> None:
        """Queue a request for rows. Only the latest one from each replica is kept."""
        self._requests[node, item.shard] = item
        self._context.schedule.tasks_due = True

    def deadline_ms(self, now_ms: float) -> float:
        """Return when `tick` next has work."""
        return self._bucket.ready_at_ms(now_ms) if self._requests else math.inf

    def tick(self, now_ms: float) -> None:
        """Send one chunk, or apply one entry for it, if the rate limit allows it."""
        if self.deadline_ms(now_ms) > now_ms:
            return

        node, shard = next(iter(self._requests))
        pull = self._requests.pop((node, shard))
        if (storage_id := self._storage_id_with(pull.label)) is None:
            return

        if pull.committed is not None:
            status = self._replays.step(storage_id, pull.committed, now_ms)
            if status is not ReplayStatus.STALLED:  # otherwise the replica repeats its request
                self._requests[node, shard] = pull if status is ReplayStatus.RUNNING else replace(pull, committed=None)
            return

        history = self._history_of(storage_id)
        try:
            rows, through, size = read_history(history, MissingHistory(pull.first, pull.last, pull.after), self._chunk_bytes)
        except StorageDamaged:
            return  # the copy stays uncovered, and is reported

        self._bucket.charge(size, now_ms)
        chunk = RetiredHistoryChunk(pull.shard, pull, rows, through)
        if node != self._context.node:
            self._context.turn.send_bulk(node, chunk)
        elif (replica := self._context.replicas.get(pull.shard)) is not None:
            with self._context.work_for(replica):
                self.on_chunk(node, chunk, now_ms)

    def forget_complete(self) -> None:
        """Drop the progress of replicas that have stopped or need no more history. Called by housekeeping."""
        self._replays.forget_destroyed()
        running = self._context.replicas
        self._sources = {
            shard: entry for shard, entry in self._sources.items() if running.get(shard) is entry[0] and entry[0].stored.lacking
        }


def _has_all_hashes(replica: ShardReplica, label: Label) -> bool:
    return (label.start, label.end) == (replica.shard.start, replica.cache.interval[1]) or not label.end


def _may_write(replica: ShardReplica) -> bool:
    return not (replica.health.failed or replica.health.no_room)
