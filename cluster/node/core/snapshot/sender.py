"""Sends snapshots and history. A chunk is sent when the node's rate limit allows it, and either the receiver has requested it
or the transfer's window has room (`cluster.node.core.snapshot.pipeline`).

During a transfer, the sender's log retains the entries that the receiver will replay. After an interruption, it retains them
for a while, as for a lagging follower, so that the transfer can resume (see `cluster.shard.compaction`). If those entries
outgrow both the node's budget and the snapshot, they are truncated and the transfer starts over
(`cluster.node.core.retention.log_budget`).

Invariant: the transfers to one node share WINDOW_BYTES_MAX, and at most TRANSFERS_MAX snapshots are sent concurrently. Only the
latest request from each replica is kept.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from cluster.errors import InvalidRequest, StorageDamaged
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.window import WINDOW_BYTES_MAX
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId
from cluster.node.core.bulk_links import BulkLinks
from cluster.node.core.containment import FaultBoundary
from cluster.node.core.snapshot.pipeline import Pipeline
from cluster.node.core.snapshot.rate_limit import TokenBucket
from cluster.raft import configuration
from cluster.raft.messages import SnapshotMeta
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.messages.ready import (
    HistoryChunk,
    HistoryPull,
    ReadyBuilder,
    SnapshotChunk,
    SnapshotClose,
    SnapshotOpening,
    SnapshotPull,
)
from cluster.shard.model.purge_summary import Markers, PurgeBounds
from cluster.shard.persistence.snapshot import MissingHistory, Piece
from cluster.shard.replica import ShardReplica
from cluster.shard.split import is_unconfirmed

_NEVER = float("inf")

CHUNK_BYTES = 512 * 1024
"""The size of one chunk, small enough that reading and sending it does not delay a turn or other frames for long."""

TRANSFERS_MAX = 2
"""The maximum number of concurrent snapshot transfers per node, in each direction. Other replicas wait."""

PAUSED_RUN_POLL_MS = 50.0
"""How often a transfer checks whether the paused run that delays a checkpoint has ended."""

SILENT_PATIENCES = 10
"""A transfer is abandoned if its receiver sends no request for this multiple of `patience_ms`, plus the link's transit time.

It exceeds the receiver's maximum interval between two requests (see `cluster.node.core.snapshot.receiver`).
"""

ReplicaKey = tuple[ShardId, ReplicaId]


class SnapshotEnd(Struct, frozen=True, array_like=True):
    """The trailer of a snapshot, which is sent with its last chunk.

    meta: the snapshot's log position.
    now_ms: the shard's time at that position.
    doubted: whether some of the snapshot's checkpoints may belong to diverged documents. If so, the receiver's copies of these
    checkpoints do not count toward a majority when replicas are compared.
    start, end: the shard's hash range when the last checkpoint was read. Documents outside it may be missing from the snapshot,
    even if the receiver finds commands for them in the log.
    floors, erased: the sender's floors and markers, by space (`cluster.shard.model.purge_summary`).
    """

    meta: SnapshotMeta
    now_ms: int
    doubted: bool
    start: int
    end: int
    floors: dict[str, PurgeBounds] = {}
    erased: Markers = {}


def decode_end(body: bytes) -> SnapshotEnd | None:
    """Decode and validate a snapshot trailer from a peer. Returns None if it is invalid."""
    try:
        end = msgspec.msgpack.decode(body, type=SnapshotEnd)
    except UNDECODABLE:
        return None
    try:
        configuration.check(end.meta.configuration)
    except InvalidRequest:
        return None
    meta = end.meta
    sound = 0 <= meta.configured <= meta.index and min(meta.index, meta.term) > 0 and end.now_ms >= 0
    sound = sound and 0 <= end.start <= end.end <= HASH_SPACE
    return end if sound else None


@dataclass(slots=True)
class _Outgoing:
    """The state of one snapshot transfer that this node is sending to the replica `peer`.

    number: the ID of the transfer between the two nodes.
    point: the snapshot's log index.
    heard_ms: when the receiver last requested a chunk.
    pull: the receiver's latest request, until it is answered. None if the requested chunk was already in flight.
    after: the key after which the requested chunk starts.
    doubted: whether a document was suspected of divergence when the transfer began.
    offered: whether the snapshot has been offered to the receiver. Before the offer, the sender writes checkpoints so that all
    changes up to `point` are on disk.
    sent_bytes: the size of the chunks sent so far.
    """

    replica: ShardReplica
    peer: ReplicaId
    number: int
    point: LogIndex
    heard_ms: float
    doubted: bool
    pipeline: Pipeline
    offered: bool = False
    pull: SnapshotPull | None = None
    after: bytes = b""
    sent_bytes: int = 0


@dataclass(slots=True)
class _HistoryStream:
    """The history that this node is sending to one replica.

    pull: the receiver's latest request, which arrived at `heard_ms`.
    """

    replica: ShardReplica
    pull: HistoryPull
    heard_ms: float
    pipeline: Pipeline


class SnapshotSender:
    """Sends snapshots and history from all replicas of one node, under a shared rate limit.

    patience_ms: about one election timeout. A transfer is abandoned if the receiver requests nothing for SILENT_PATIENCES *
    `patience_ms`.
    responds: returns whether a given peer is reachable in both directions: the peer's heartbeats arrive, and it acknowledges
    this node's heartbeats. A transfer starts only if the receiver is reachable.
    """

    def __init__(
        self, bucket: TokenBucket, patience_ms: float, chunk_bytes: int, responds: Callable[[NodeId], bool], links: BulkLinks
    ) -> None:
        self._links = links
        self._bucket = bucket
        self._responds = responds
        self._chunk_bytes = chunk_bytes
        self._patience_ms = patience_ms
        self._silence_ms = patience_ms * SILENT_PATIENCES
        self._outgoing: dict[ReplicaKey, _Outgoing] = {}
        self._waiting: dict[ReplicaKey, tuple[ShardReplica, bool]] = {}
        """Transfers that are waiting for a free slot, each with whether its receiver is corrupt."""
        self._history: dict[ReplicaKey, tuple[ShardReplica, HistoryPull]] = {}
        """The requests for history that have not been answered."""
        self._streams: dict[ReplicaKey, _HistoryStream] = {}
        """The history transfers whose chunks may be sent ahead. Dropping one only makes its receiver repeat a request."""
        self._number = 0
        self._taken_ms = -_NEVER
        self._failed: dict[ShardId, ShardReplica] = {}

    def take_failed(self) -> list[ShardReplica]:
        """Return the replicas with a transfer that has failed since the last call."""
        if not self._failed:
            return []
        failed = self._failed
        self._failed = {}
        return list(failed.values())

    def taken_ms(self, now_ms: float) -> float:
        """Return when a receiver last made progress, or `now_ms` if one is waiting for this node's rate limit."""
        return now_ms if any(transfer.pull is not None for transfer in self._outgoing.values()) else self._taken_ms

    def deadline_ms(self, now_ms: float) -> float:
        """Return when `tick` next has work."""
        if not (self._outgoing or self._history or self._streams):
            return _NEVER
        due = min((self._due_ms(transfer, now_ms) for transfer in self._transfers()), default=_NEVER)
        is_requested = self._history or any(transfer.pull is not None for transfer in self._outgoing.values())
        if is_requested or self._find_pipelines_with_room():
            due = min(due, self._bucket.ready_at_ms(now_ms))
        return due

    def _new_pipeline(self, node: NodeId) -> Pipeline:
        return Pipeline(self._links.of(node), TRANSFERS_MAX * self._chunk_bytes)

    def _transfers(self) -> list[_Outgoing | _HistoryStream]:
        return [*self._outgoing.values(), *self._streams.values()]

    def _due_ms(self, transfer: _Outgoing | _HistoryStream, now_ms: float) -> float:
        """Return when a transfer has work without a request from its receiver."""
        if isinstance(transfer, _HistoryStream) or transfer.offered:
            return self._abandoned_ms(transfer)
        if transfer.replica.cache.unready.oldest_missed <= transfer.point:
            return now_ms + PAUSED_RUN_POLL_MS
        return now_ms

    def _abandoned_ms(self, transfer: _Outgoing | _HistoryStream) -> float:
        """Return when a transfer ends unless its receiver sends a request."""
        return transfer.heard_ms + self._silence_ms + transfer.pipeline.transit_ms

    def _find_pipelines_with_room(self) -> set[Pipeline]:
        """Return the pipelines that may send a chunk ahead, within their share of the link's window."""
        pipelines = [transfer.pipeline for transfer in self._transfers()]
        sharing = Counter(pipeline.link for pipeline in pipelines)
        return {each for each in pipelines if each.may_send_ahead(WINDOW_BYTES_MAX // sharing[each.link])}

    # -- transfers ---------------------------------------------------------------------------------------------------

    def open(self, replica: ShardReplica, peer: ReplicaId, now_ms: float, turn: ReadyBuilder, *, damaged: bool = False) -> None:
        """Start or queue a transfer of a locally led shard to `peer`.

        A queued transfer may be lost, because Raft or the corrupt replica keeps asking for as long as it needs the snapshot.

        damaged: whether the receiver is a corrupt replica. It has a log, and rejects a snapshot that is older than its applied
        state.
        """
        key = (replica.id, peer)
        node = replica.members.node_of(peer)
        doubted = bool(replica.cache.unready.doubts.documents)
        if (
            node is None or not replica.serves or replica.cache.unready.doubts.withholds
        ):  # do not send state that may have diverged
            return
        if not self._responds(node):
            return  # the transfer would checkpoint needlessly and occupy a slot that other receivers need

        under_way = self._outgoing.get(key)
        if under_way is not None:
            if under_way.offered and under_way.pull is None and now_ms - under_way.heard_ms >= self._patience_ms:
                _send_opening(under_way, node, turn)  # the receiver may have restarted
            return
        if len(self._outgoing) >= TRANSFERS_MAX:
            self._waiting[key] = (replica, damaged)
            return

        self._waiting.pop(key, None)
        self._number += 1
        point = replica.settled
        if replica.archive is not None and not damaged:  # the receiver may lead next, and must ship the unarchived entries
            point = max(replica.raft.snapshot.index, replica.archive.floor(point))
        if is_unconfirmed(replica):  # the receiver may lead next, and other voters need the split entry from its log
            point = max(replica.raft.snapshot.index, min(point, replica.raft.progress.get(peer, LogIndex(0))))

        self._outgoing[key] = _Outgoing(replica, peer, self._number, point, now_ms, doubted, self._new_pipeline(node))
        resumed = replica.compactor.retention.interrupted.get(peer, point)
        replica.compactor.retain_for_transfer(peer, max(replica.raft.snapshot.index, min(point, resumed)))

    def _offer(self, transfer: _Outgoing, node: NodeId, now_ms: float, turn: ReadyBuilder) -> None:
        """Checkpoint the next documents with unsaved changes up to the transfer's index. After the last ones, send the offer.

        The checkpoints are on disk in the next turn, before the first request can arrive. Only `tick` may call this, because a
        replica that stepped later in the turn would find them neither in the unsaved set nor on disk.
        """
        if transfer.replica.save_some(transfer.point, turn):
            transfer.offered = True
            transfer.heard_ms = now_ms
            _send_opening(transfer, node, turn)

    def on_request(self, replica: ShardReplica, peer: ReplicaId, now_ms: float, turn: ReadyBuilder) -> None:
        """Handle a corrupt replica's request for a snapshot."""
        if replica.serves:
            replica.cache.unready.withhold(peer)
        self.open(replica, peer, now_ms, turn, damaged=True)

    def on_pull(self, replica: ShardReplica, pull: SnapshotPull, now_ms: float, turn: ReadyBuilder) -> None:
        """Handle the receiver's request for the next chunk."""
        key = (replica.id, pull.sender)
        transfer = self._outgoing.get(key)
        if transfer is None or transfer.number != pull.transfer:
            _close(replica, pull.sender, pull.transfer, turn)
        elif not replica.raft.snapshot.index <= pull.point <= transfer.point:
            self._end(key, now_ms, turn, failed=True, notify_peer=True)
        else:
            transfer.heard_ms = now_ms
            is_unsent = transfer.pipeline.note_request(pull.after, now_ms)
            transfer.pull = pull if is_unsent else None
            if pull.after > transfer.after:
                transfer.after = pull.after
                self._taken_ms = now_ms
            replica.compactor.retain_for_transfer(pull.sender, pull.point)

    def on_close(self, replica: ShardReplica, close: SnapshotClose, now_ms: float, turn: ReadyBuilder) -> None:
        """End a transfer that the receiver has completed or cannot accept now."""
        key = (replica.id, close.sender)
        transfer = self._outgoing.get(key)
        if transfer is not None and transfer.number == close.transfer:
            if close.done:
                self._taken_ms = now_ms
            self._end(key, now_ms, turn, failed=not close.done)

    def node_lost(self, node: NodeId, now_ms: float, turn: ReadyBuilder, work_for: FaultBoundary) -> None:
        """End the transfers to a disconnected node. They resume when it reconnects."""
        for key, transfer in list(self._outgoing.items()):
            if key in self._outgoing and transfer.replica.members.node_of(transfer.peer) == node:
                with work_for(transfer.replica):
                    self._end(key, now_ms, turn, failed=True)
        for key, (replica, pull) in list(self._history.items()):
            if replica.members.node_of(pull.sender) == node:
                del self._history[key]
        for key, stream in list(self._streams.items()):
            if stream.replica.members.node_of(stream.pull.sender) == node:
                del self._streams[key]

    def forget(self, shard: ShardId) -> None:
        """End the transfers of a local replica that was stopped."""
        self._failed.pop(shard, None)
        for table in (self._outgoing, self._waiting, self._history, self._streams):
            for key in [key for key in table if key[0] == shard]:
                del table[key]

    def on_history_pull(self, replica: ShardReplica, pull: HistoryPull, now_ms: float, turn: ReadyBuilder) -> None:
        """Queue a replica's request for history. This node need not be the shard's leader."""
        node = replica.members.node_of(pull.sender)
        # still queued: snapshots take priority and can be slow
        if node is not None and (replica.id, pull.sender) in self._history:
            head = (replica.id, replica.replica, pull.sender, pull.after)
            turn.send_bulk(node, HistoryChunk(*head, [], b"", False, False, pull.last, later=True))
        if node is None or self._note_history_request(replica, node, pull, now_ms):
            self._history[(replica.id, pull.sender)] = (replica, pull)

    def _note_history_request(self, replica: ShardReplica, node: NodeId, pull: HistoryPull, now_ms: float) -> bool:
        """Update the stream that a request belongs to. Returns whether the requested chunk still has to be sent."""
        key = (replica.id, pull.sender)
        earlier = self._streams.pop(key, None)
        if pull.partial or pull.documents is not None:
            return True  # only the receiver knows what it wants next
        if earlier is not None and (earlier.pull.first, earlier.pull.last) == (pull.first, pull.last):
            pipeline = earlier.pipeline
        else:
            pipeline = self._new_pipeline(node)
        self._streams[key] = _HistoryStream(replica, pull, now_ms, pipeline)
        return pipeline.note_request(pull.after, now_ms)

    def tick(self, now_ms: float, turn: ReadyBuilder, work_for: FaultBoundary) -> None:
        """Send the next chunks as the rate limit allows, and end transfers whose receivers have timed out."""
        if not (self._outgoing or self._history or self._streams):
            return
        for key, transfer in list(self._outgoing.items()):
            if key in self._outgoing:
                with work_for(transfer.replica):
                    self._advance(key, transfer, now_ms, turn)
        for key, (replica, pull) in list(self._history.items()):
            if self._bucket.ready_at_ms(now_ms) > now_ms:
                break
            if self._history.pop(key, None) is not None:  # None if its replica has just failed
                with work_for(replica):
                    self._send_history(replica, pull, now_ms, turn)
        self._streams = {key: stream for key, stream in self._streams.items() if now_ms < self._abandoned_ms(stream)}
        self._send_ahead(now_ms, turn, work_for)

    def _send_ahead(self, now_ms: float, turn: ReadyBuilder, work_for: FaultBoundary) -> None:
        """Fill the windows with the rate that requested chunks have left, so that no transfer starves another."""
        with_room = self._find_pipelines_with_room()

        def is_due(pipeline: Pipeline) -> bool:
            return pipeline in with_room and self._bucket.ready_at_ms(now_ms) <= now_ms

        for key, transfer in list(self._outgoing.items()):
            if key in self._outgoing and is_due(transfer.pipeline):
                with work_for(transfer.replica):
                    self._send_chunk(key, transfer, None, now_ms, turn)
        for key, stream in list(self._streams.items()):
            if key in self._streams and is_due(stream.pipeline):
                with work_for(stream.replica):
                    self._send_history_ahead(stream, now_ms, turn)

    def _advance(self, key: ReplicaKey, transfer: _Outgoing, now_ms: float, turn: ReadyBuilder) -> None:
        node = transfer.replica.members.node_of(transfer.peer)
        point = transfer.point if transfer.pull is None else transfer.pull.point
        if not transfer.replica.serves or node is None or point < transfer.replica.raft.snapshot.index:
            self._end(key, now_ms, turn, failed=True, notify_peer=True)
        elif not transfer.offered:
            self._offer(transfer, node, now_ms, turn)
        elif transfer.pull is not None:
            if self._bucket.ready_at_ms(now_ms) <= now_ms:
                self._send_chunk(key, transfer, transfer.pull, now_ms, turn)
        elif now_ms >= self._abandoned_ms(transfer):
            self._end(key, now_ms, turn, failed=True)

    # -- chunks ------------------------------------------------------------------------------------------------------

    def _send_chunk(
        self, key: ReplicaKey, transfer: _Outgoing, pull: SnapshotPull | None, now_ms: float, turn: ReadyBuilder
    ) -> None:
        """Send the chunk that `pull` requests, or else the one after those in flight."""
        replica = transfer.replica
        after = transfer.pipeline.after if pull is None else pull.after
        try:
            records = replica.stored.read(replica.cache.generation, after, self._chunk_bytes)
        except StorageDamaged as error:
            self._end(key, now_ms, turn, failed=True, notify_peer=True)
            replica.found_unreadable(error.message, turn)
            return

        doubted = transfer.doubted or bool(replica.cache.unready.doubts.documents)
        end = b""
        if not records:
            if pull is None:
                transfer.pipeline.hold()
                return
            raft = replica.raft
            meta = raft.snapshot_at(pull.point)
            purged = replica.cache.purged
            trailer = SnapshotEnd(meta, replica.time_ms, doubted, *replica.cache.interval, purged.floors, purged.erased)
            end = msgspec.msgpack.encode(trailer)

        transfer.pull = None
        size = _size_of(records)
        if records:
            transfer.pipeline.note_sent(records[-1][0], size, now_ms)
        self._bucket.charge(size, now_ms)
        transfer.sent_bytes += size
        replica.log_size.allowance_bytes = max(replica.log_size.allowance_bytes, transfer.sent_bytes)

        node = replica.members.node_of(transfer.peer)
        if node is not None:
            head = (replica.id, replica.replica, transfer.peer, replica.raft.term, transfer.number)
            chunk = SnapshotChunk(*head, after, replica.applied, records, end, replica.cache.interval[1], doubted)
            turn.send_bulk(node, chunk)

    def _send_history(self, replica: ShardReplica, pull: HistoryPull, now_ms: float, turn: ReadyBuilder) -> None:
        """Answer a request for history."""
        node = replica.members.node_of(pull.sender)
        if node is None:
            return
        chunk = self._read_history(replica, pull, now_ms)
        turn.send_bulk(node, chunk)

        key = (replica.id, pull.sender)
        if not chunk.through:
            self._streams.pop(key, None)
        elif key in self._streams:
            self._streams[key].pipeline.note_sent(chunk.through, _size_of(chunk.rows) + len(chunk.through), now_ms)

    def _send_history_ahead(self, stream: _HistoryStream, now_ms: float, turn: ReadyBuilder) -> None:
        """Send the chunk after those in flight, unless it would end the transfer."""
        node = stream.replica.members.node_of(stream.pull.sender)
        chunk = self._read_history(stream.replica, replace(stream.pull, after=stream.pipeline.after), now_ms)
        if node is None or not chunk.through:
            stream.pipeline.hold()
            return
        turn.send_bulk(node, chunk)
        stream.pipeline.note_sent(chunk.through, _size_of(chunk.rows) + len(chunk.through), now_ms)

    def _read_history(self, replica: ShardReplica, pull: HistoryPull, now_ms: float) -> HistoryChunk:
        """Return the response to a request for history, and charge the rate limit for it."""
        head = (replica.id, replica.replica, pull.sender, pull.after)
        wanted = MissingHistory(pull.first, pull.last, pull.after)
        # A leader that had this history could remove this replica before it has handed the history to a split's child.
        hands_over = replica.stored.clears and not replica.health.damaged
        own = replica.stored.lacking
        gap = (0, 0) if own is None else (own.first, own.last)
        can_send = not (hands_over or replica.health.damaged) and replica.settled >= wanted.last
        if not can_send or (_overlaps(own, wanted) and not pull.partial):
            later = hands_over or now_ms < replica.stored.inherits_until_ms
            offer = gap if can_send else None
            return HistoryChunk(*head, [], b"", False, True, pull.last, later=later, gap=offer)

        try:
            if pull.partial:
                rows, through, read_bytes = replica.stored.read_intact_history(wanted, self._chunk_bytes)
            else:
                rows, through, read_bytes = replica.stored.read_history(wanted, self._chunk_bytes, pull.documents)
        except StorageDamaged:
            offer = None if pull.partial else gap
            return HistoryChunk(*head, [], b"", False, True, pull.last, gap=offer)

        self._bucket.charge(read_bytes, now_ms)
        end = replica.cache.interval[1]
        omitted = gap if pull.partial else None
        return HistoryChunk(*head, rows, through, not through, False, pull.last, end, gap=omitted)

    def _end(self, key: ReplicaKey, now_ms: float, turn: ReadyBuilder, *, failed: bool, notify_peer: bool = False) -> None:
        transfer = self._outgoing.pop(key)
        replica = transfer.replica
        peer = transfer.peer
        replica.compactor.transfer_ended(peer, failed=failed)
        if notify_peer:
            _close(replica, peer, transfer.number, turn)
        if failed:
            replica.snapshot_failed(peer, now_ms, turn)
            self._failed[replica.id] = replica
        while self._waiting and len(self._outgoing) < TRANSFERS_MAX:
            following = next(iter(self._waiting))
            waiting, damaged = self._waiting.pop(following)
            self.open(waiting, following[1], now_ms, turn, damaged=damaged)


def _size_of(pieces: list[Piece]) -> int:
    return sum(len(name) + len(body) for name, body in pieces)


def _send_opening(transfer: _Outgoing, node: NodeId, turn: ReadyBuilder) -> None:
    replica = transfer.replica
    head = (replica.id, replica.replica, transfer.peer, replica.raft.term, transfer.number)
    turn.send_bulk(node, SnapshotOpening(*head, transfer.point, replica.raft.snapshot.index))


def _close(replica: ShardReplica, peer: ReplicaId, number: int, turn: ReadyBuilder) -> None:
    node = replica.members.node_of(peer)
    if node is not None:
        turn.send_bulk(node, SnapshotClose(replica.id, replica.replica, peer, number, False))


def _overlaps(own: MissingHistory | None, wanted: MissingHistory) -> bool:
    """Return whether a replica is itself missing some of the requested history."""
    return own is not None and wanted.first < own.last and own.first < wanted.last
