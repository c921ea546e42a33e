"""Receives snapshots: accepts chunks in order, writes them to a new key generation, and then switches to it.

Each chunk is written atomically with the transfer's progress (`StoredShard.partial`), so an interrupted transfer can resume,
even from a different leader. This is safe because every checkpoint, from any sender, is at or after the snapshot's log index,
and replay skips the entries that a checkpoint already includes. The sender's log only has to reach back to that index.

Invariant: each chunk is stored once, in name order. A request acknowledges earlier chunks only once they are durable.

A snapshot has no command history, and only the leader may have the rows of the entries that this replica has acknowledged. The
replica therefore applies the committed entries of its log before a snapshot deletes them.

A snapshot from after a split deletes the replica's copy of the split-off range, which may be the last one. It is installed only
once that range has another copy (`cluster.node.core.replicas.split_cleanup`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from cluster.errors import InvalidName
from cluster.ids import NodeId, ReplicaId, ShardId
from cluster.node.core.bulk_links import BulkLinks
from cluster.node.core.containment import FaultBoundary
from cluster.node.core.snapshot.merging import merge_newer
from cluster.node.core.snapshot.sender import TRANSFERS_MAX, SnapshotEnd, decode_end
from cluster.node.core.snapshot.timeouts import AdaptiveTimeout
from cluster.raft.events import SnapshotInstalled
from cluster.raft.messages import SnapshotMeta
from cluster.shard.messages.ready import (
    ReadyBuilder,
    SnapshotChunk,
    SnapshotClose,
    SnapshotOpening,
    SnapshotPull,
    SnapshotRequest,
)
from cluster.shard.persistence.snapshot import ShardMetadata
from cluster.shard.persistence.split_data import NO_HEIR
from cluster.shard.replica import ShardReplica

_NEVER = float("inf")

REPEATS_MAX = 6
"""A transfer is abandoned after this many consecutive retries. It resumes when the leader offers the snapshot again."""

PATIENCES_MAX = 4
"""The maximum interval between two requests on a fast network, as a multiple of `patience_ms`."""

STALLS_MAX = 30
"""How many requests for the last chunk may find apply stalled. The code that apply is waiting for may be lost."""

MayDropRange = Callable[[ShardReplica, int], bool]
"""Returns whether a replica may delete its hashes from the given one onward. If not, it starts to make that safe."""


@dataclass(slots=True)
class _Incoming:
    """The state of one snapshot transfer that this node is receiving.

    number: the sender's ID for the transfer.
    stalls: how often the last chunk has found apply stalled.
    """

    replica: ShardReplica
    sender: ReplicaId
    number: int
    patience: AdaptiveTimeout
    stalls: int = 0


class SnapshotReceiver:
    """Receives and installs snapshots for all replicas of one node.

    installed: the number of snapshots installed.
    may_narrow: set by the node's `SplitCleanupGuard`.
    patience_ms: the initial timeout after which a chunk is requested again, about one election timeout.
    """

    def __init__(self, patience_ms: float, links: BulkLinks, chunk_bytes: int) -> None:
        self._links = links
        self._chunk_bytes = chunk_bytes
        self._patience_ms = patience_ms
        self._incoming: dict[ShardId, _Incoming] = {}
        self.installed = 0
        self.may_narrow: MayDropRange = lambda replica, end: False

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work."""
        if not self._incoming:
            return _NEVER
        return min([incoming.patience.ends_ms for incoming in self._incoming.values()])

    def on_opening(self, replica: ShardReplica, opening: SnapshotOpening, now_ms: float, turn: ReadyBuilder) -> None:
        """Handle a leader's snapshot offer. An interrupted transfer resumes if the leader's log reaches back far enough."""
        under_way = self._incoming.get(replica.id)
        if under_way is not None and (under_way.sender, under_way.number) == (opening.sender, opening.transfer):
            return

        if opening.receiver != replica.replica or opening.term < replica.raft.term or not _may_install(replica):
            _close(replica, opening.sender, opening.transfer, False, turn)
            return
        if not replica.wants_snapshot and opening.point <= replica.raft.commit_index:
            replica.stored.give_up(turn)
            self._incoming.pop(replica.id, None)  # a transfer from an earlier leader is not needed either
            _close(replica, opening.sender, opening.transfer, True, turn)
            return

        full = under_way is None and len(self._incoming) >= TRANSFERS_MAX
        if full or not self._make_ready(replica, opening, turn):
            _close(replica, opening.sender, opening.transfer, False, turn)
            return

        patience = AdaptiveTimeout(self._patience_ms, self._patience_ms * PATIENCES_MAX)
        incoming = self._incoming[replica.id] = _Incoming(replica, opening.sender, opening.transfer, patience)
        self._pull(incoming, now_ms, turn)

    def _make_ready(self, replica: ShardReplica, opening: SnapshotOpening, turn: ReadyBuilder) -> bool:
        """Prepare a key generation for the chunks. Returns False if the snapshot is older than this replica's applied state."""
        least = replica.snapshot_index_min if replica.wants_snapshot else 0
        if not 0 <= opening.floor <= opening.point or opening.point < max(least, 1):
            return False
        partial = replica.stored.partial
        if partial is not None:
            point = min(partial.point, opening.point)
            if max(least, opening.floor) <= point:
                replica.stored.lower(point, turn)
                return True
        replica.stored.begin(opening.point, turn, replica.settled)
        return True

    def _pull(self, incoming: _Incoming, now_ms: float, turn: ReadyBuilder, *, again: bool = False) -> None:
        replica = incoming.replica
        partial = replica.stored.partial
        node = replica.members.node_of(incoming.sender)
        if node is None:
            incoming.patience.record_request(now_ms, None, again=again)
            return
        wait = self._links.of(node).expect(self._chunk_bytes, now_ms)
        incoming.patience.record_request(now_ms, wait, again=again)

        assert partial is not None, "a partial snapshot must exist"
        head = (replica.id, replica.replica, incoming.sender, incoming.number)
        turn.send_after_sync(node, SnapshotPull(*head, partial.point, partial.after))

    def on_chunk(self, replica: ShardReplica, chunk: SnapshotChunk, now_ms: float, turn: ReadyBuilder) -> None:
        """Store a chunk. After the last one, install the snapshot."""
        incoming = self._incoming.get(replica.id)
        if incoming is None or (incoming.sender, incoming.number) != (chunk.sender, chunk.transfer):
            _close(replica, chunk.sender, chunk.transfer, False, turn)
            return
        partial = replica.stored.partial
        assert partial is not None, "a partial snapshot must exist"
        if chunk.after != partial.after:
            return  # a duplicate, or a chunk that was sent ahead of a lost one
        incoming.patience.record_response(now_ms)
        if chunk.term < replica.raft.term or not _may_install(replica):
            self._finish(replica, chunk, False, turn)
            return

        records, cut_at = merge_newer(replica, partial, chunk.records, turn)
        try:
            replica.stored.write(records, chunk.through, turn, chunk.interval_end, chunk.doubted, last_name=cut_at)
        except InvalidName:
            self._finish(replica, chunk, False, turn)
            return
        if cut_at:
            self._pull(incoming, now_ms, turn)
            return

        end = decode_end(chunk.end) if chunk.end else None
        whole_until = _whole_until(replica, end)
        # Asking at every chunk lets the answer arrive during the transfer.
        is_safe = whole_until == replica.cache.interval[1] or self.may_narrow(replica, whole_until)
        if end is not None and (not is_safe or _must_apply_first(incoming, end.meta)):
            incoming.stalls += bool(replica.health.stalled)
            incoming.patience.record_request(now_ms, again=False)  # `tick` requests the last chunk again
        elif chunk.end:
            done = end is not None and self._install(replica, chunk, end, now_ms, turn)
            if not done:
                replica.stored.give_up(turn)
            self._finish(replica, chunk, done, turn)
        elif chunk.records:
            self._pull(incoming, now_ms, turn)
        else:
            self._finish(replica, chunk, False, turn)  # invalid chunk

    def _install(
        self, replica: ShardReplica, chunk: SnapshotChunk, end: SnapshotEnd, now_ms: float, turn: ReadyBuilder
    ) -> bool:
        """Switch to the received state. Returns False, and changes nothing, if it no longer fits this replica.

        If the replica keeps its log, replay continues after the snapshot. The snapshot must then be no older than the applied
        state, and its last entry must be known to be committed.
        """
        partial = replica.stored.partial
        assert partial is not None, "a partial snapshot must exist"
        if end.meta.index != partial.point:
            return False

        resets = replica.raft.needs_snapshot(end.meta)
        if not resets and not replica.wants_snapshot:
            replica.stored.give_up(turn)
            return True
        if not resets and not replica.snapshot_index_min <= end.meta.index <= replica.raft.commit_index:
            return False

        start, ends = replica.cache.interval
        whole_until = _whole_until(replica, end)
        if end.start != start or whole_until < start:
            return False

        replica.install(end.meta, ShardMetadata(end.now_ms), resets_log=resets, now_ms=now_ms, turn=turn)
        replica.stored.adopt_purges(end.floors, end.erased, turn.batch)
        if whole_until < ends:
            replica.narrow((start, whole_until), NO_HEIR, turn)
        if end.doubted or partial.doubted:
            replica.stored.note_copied(partial.through, turn.batch)
        replica.handle(SnapshotInstalled(chunk.sender, end.meta), now_ms, turn)
        self.installed += 1
        return True

    def _finish(self, replica: ShardReplica, chunk: SnapshotChunk, done: bool, turn: ReadyBuilder) -> None:
        del self._incoming[replica.id]
        _close(replica, chunk.sender, chunk.transfer, done, turn)

    def on_close(self, replica: ShardReplica, close: SnapshotClose) -> None:
        """End a transfer that the sender has abandoned. The received chunks are kept."""
        incoming = self._incoming.get(replica.id)
        if incoming is not None and (incoming.sender, incoming.number) == (close.sender, close.transfer):
            del self._incoming[replica.id]

    def sender_lost(self, node: NodeId, replicas: Mapping[ShardId, ShardReplica]) -> None:
        """End the transfers from a disconnected node. The received chunks are kept."""
        for shard, incoming in list(self._incoming.items()):
            if replicas[shard].members.node_of(incoming.sender) == node:
                del self._incoming[shard]

    def forget(self, shard: ShardId) -> None:
        """End the transfer of a local replica that was stopped."""
        self._incoming.pop(shard, None)

    def tick(self, now_ms: float, turn: ReadyBuilder, work_for: FaultBoundary) -> None:
        """Retry requests that have timed out."""
        if not self._incoming:
            return
        for shard, incoming in list(self._incoming.items()):
            if incoming.patience.ends_ms <= now_ms:
                if incoming.patience.repeats >= REPEATS_MAX:
                    del self._incoming[shard]
                else:
                    with work_for(incoming.replica):
                        self._pull(incoming, now_ms, turn, again=True)

    def look_after(self, replica: ShardReplica, turn: ReadyBuilder) -> None:
        """During housekeeping, request a snapshot if the replica needs one, or delete a partial one that is obsolete."""
        if replica.id in self._incoming:
            return
        partial = replica.stored.partial
        leader = replica.leader_node
        if replica.wants_snapshot:
            if leader is not None and _may_install(replica):
                turn.send_bulk(leader, SnapshotRequest(replica.id, replica.replica))
        elif partial is not None and partial.point <= replica.raft.commit_index:
            replica.stored.give_up(turn)  # the replica has received these entries through its log


def _must_apply_first(incoming: _Incoming, meta: SnapshotMeta) -> bool:
    """Return whether a snapshot would delete committed entries that the replica can still turn into history rows."""
    replica = incoming.replica
    health = incoming.replica.health
    if health.damaged or health.halted or incoming.stalls >= STALLS_MAX or not replica.raft.needs_snapshot(meta):
        return False
    return replica.applied < replica.raft.committed_by(meta) or bool(replica.catching_up)


def _whole_until(replica: ShardReplica, end: SnapshotEnd | None) -> int:
    """Return where a replica's range ends after its snapshot. Any of the senders may have applied a split."""
    partial = replica.stored.partial
    own = replica.cache.interval[1]
    assert partial is not None, "a partial snapshot must exist"
    return min(own, partial.interval_end or own, own if end is None else end.end)


def _may_install(replica: ShardReplica) -> bool:
    """Return whether the replica can install a snapshot now.

    A leader cannot, because its state comes from its own log, and neither can a node with a full disk. A replica whose Raft
    instance accepts no events would reset only the stored log: Raft would not know of it, and the log might start in a term
    that is not durable.
    """
    return not replica.leads and replica.health.may_vote and not replica.health.no_room


def _close(replica: ShardReplica, sender: ReplicaId, number: int, done: bool, turn: ReadyBuilder) -> None:
    node = replica.members.node_of(sender)
    if node is not None:
        turn.send_bulk(node, SnapshotClose(replica.id, replica.replica, sender, number, done))
