"""Fetches the document history that a snapshot does not include.

A replica can serve before it has the history. `StoredShard.lacking` durably records the range of entries whose history is
missing. The replica asks its peers in turn, starting with the leader, until one has sent all of it. Any peer will do, because
history is identical on all replicas.

After a recovery, no peer may have all of it. The replica then copies the rows that each peer does have, because a move could
otherwise erase their only copy. Such a partial copy does not change the range that counts as missing.

Invariant: at most one request per shard and PULLS_MAX per node are outstanding. If no peer can supply the history, the replica
retries with exponential backoff up to PAUSE_MAX_MS, which resets when a peer connects. It gives up only on history that is
older than the retention period, because its peers have deleted that too.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable
from dataclasses import dataclass, field

from cluster.errors import InvalidName
from cluster.ids import NodeId, ReplicaId, ShardId
from cluster.node.core.bulk_links import BulkLinks
from cluster.node.core.containment import FaultBoundary
from cluster.node.core.snapshot.sender import CHUNK_BYTES
from cluster.node.core.snapshot.timeouts import AdaptiveTimeout
from cluster.shard.messages.ready import HistoryChunk, HistoryPull, ReadyBuilder
from cluster.shard.replica import ShardReplica

_NEVER = float("inf")
PULLS_MAX = 2
PAUSE_MAX_MS = 60_000.0
IN_VAIN_PATIENCES = 32
"""Once the backoff reaches this multiple of `patience_ms`, moves and splits stop waiting for the history."""
PARTIAL_PATIENCES = 4
"""Once the backoff reaches this multiple, incomplete histories are copied. That leaves several attempts before moves resume."""


@dataclass(slots=True)
class _PartialCopy:
    """The progress of copying one peer's incomplete history. It is not stored, so a restart repeats the copy.

    gaps: the bounds of the history that this replica and the peer were missing at the start.
    after: the rows up to this name have arrived.
    """

    gaps: tuple[int, ...]
    after: bytes
    is_done: bool = False


@dataclass(slots=True)
class _Search:
    """The state of one replica's search for the document history that it is missing. Each round asks every peer once.

    peer: the peer with the outstanding request, or None.
    refused: the peers that could not supply the history in this round.
    pause_ms: the delay before the next round.
    due_ms: when the next request may be sent, or infinity while a request is outstanding.
    peers: the other members at the time of the last request.
    copies: the partial copies, by peer.
    copy: the partial copy that the outstanding request continues, if any.
    """

    replica: ShardReplica
    patience: AdaptiveTimeout
    pause_ms: float
    peer: ReplicaId | None = None
    refused: frozenset[ReplicaId] = frozenset()
    due_ms: float = _NEVER
    peers: frozenset[ReplicaId] = frozenset()
    copies: dict[ReplicaId, _PartialCopy] = field(default_factory=dict)
    copy: _PartialCopy | None = None


class HistoryPuller:
    """Fetches missing document history from peers for all replicas of one node.

    patience_ms: the initial timeout of a request, about one election timeout.
    keep_ms: returns the longest history retention period of any space.
    """

    def __init__(
        self,
        patience_ms: float,
        keep_ms: Callable[[], float] = lambda: math.inf,
        links: BulkLinks | None = None,
        chunk_bytes: int = CHUNK_BYTES,
    ) -> None:
        self._links = links or BulkLinks()
        self._chunk_bytes = chunk_bytes
        self._patience_ms = patience_ms
        self._partial_pause_ms = min(patience_ms * PARTIAL_PATIENCES, PAUSE_MAX_MS)
        self._keep_ms = keep_ms
        self._searches: dict[ShardId, _Search] = {}
        self._asking: dict[ShardId, _Search] = {}
        """The searches with an outstanding request."""
        self._due: list[tuple[float, ShardId]] = []
        """A heap of the times at which the other searches may send their next request. A lost store can cause thousands.

        An entry is stale if its time differs from the search's `due_ms`.
        """

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work."""
        due_ms = min([search.patience.ends_ms for search in self._asking.values()]) if self._asking else _NEVER
        return min(due_ms, self._due[0][0]) if self._due and len(self._asking) < PULLS_MAX else due_ms

    def look_after(self, replica: ShardReplica, now_ms: float) -> None:
        """Start fetching a replica's history if any is missing. Called during housekeeping and after a snapshot."""
        if replica.stored.lacking is not None and replica.id not in self._searches:
            patience = AdaptiveTimeout(self._patience_ms, self._patience_ms * 4)
            self._searches[replica.id] = search = _Search(replica, patience, self._patience_ms)
            self._hope(search)
            self._plan(search, now_ms)

    def _hope(self, search: _Search) -> None:
        """Reset the backoff, because the history is likely to become available."""
        search.pause_ms = self._patience_ms
        search.replica.stored.asked_in_vain = False

    def _plan(self, search: _Search, due_ms: float) -> None:
        search.due_ms = due_ms
        heapq.heappush(self._due, (due_ms, search.replica.id))

    def node_connected(self, node: NodeId, now_ms: float) -> None:
        """Retry when a member reconnects. It may have the only copy, so it must be asked before a move removes its replica."""
        for search in self._searches.values():
            if search.replica.members.replica_on(node) is not None:
                self._hope(search)
                if now_ms < search.due_ms < _NEVER:
                    self._plan(search, now_ms)

    def node_lost(self, node: NodeId, now_ms: float) -> None:
        """Fail the requests that are outstanding to a disconnected node."""
        for search in list(self._asking.values()):
            if search.peer is not None and search.replica.members.node_of(search.peer) == node:
                self._handle_refusal(search, now_ms)

    def forget(self, shard: ShardId) -> None:
        """Cancel the search of a local replica that was stopped."""
        self._searches.pop(shard, None)
        self._asking.pop(shard, None)

    def tick(self, now_ms: float, turn: ReadyBuilder, work_for: FaultBoundary) -> None:
        """Send the requests that are due."""
        for search in list(self._asking.values()):
            if search.patience.ends_ms <= now_ms or search.replica.stored.lacking is None:
                with work_for(search.replica):
                    self._handle_refusal(search, now_ms)
        while self._due and self._due[0][0] <= now_ms and len(self._asking) < PULLS_MAX:
            due_ms, shard = heapq.heappop(self._due)
            due = self._searches.get(shard)
            if due is None or due.due_ms != due_ms:
                continue
            due.due_ms = _NEVER
            if due.replica.stored.lacking is None:
                del self._searches[shard]  # the local replica of the parent shard supplied it (see `splits.py`)
            else:
                with work_for(due.replica):
                    self._ask_next_peer(due, now_ms, turn)

    def on_chunk(self, replica: ShardReplica, chunk: HistoryChunk, now_ms: float, turn: ReadyBuilder) -> None:
        """Store a chunk of history from a peer, and request the next one."""
        search = self._searches.get(replica.id)
        lacking = replica.stored.lacking
        if search is None or lacking is None or search.peer != chunk.sender:
            return
        copy = search.copy
        if chunk.after != (copy or lacking).after:
            return
        if chunk.later:
            self._hope(search)
            if not chunk.refused:
                return
        if not chunk.refused and (chunk.gap is None) != (copy is None):
            return  # a late response to the other kind of request
        if chunk.last != lacking.last:
            search.copy = None
            self._pull(search, now_ms, turn)  # a snapshot was installed since the request, so more is missing now
            return
        if chunk.refused and chunk.gap is not None:
            self._on_offer(search, _PartialCopy((lacking.first, lacking.last, *chunk.gap), lacking.after), now_ms, turn)
            return
        # A peer that has applied a split no longer has the history of the documents that moved, and the next peer would resume
        # after them. If any is still missing here when the split is applied, the new shard fetches it (`cluster.shard.split`).
        behind_split = chunk.end < replica.cache.interval[1]
        if chunk.refused or behind_split or replica.health.no_room or not (chunk.ended or chunk.through > chunk.after):
            self._handle_refusal(search, now_ms)
            return
        search.patience.record_response(now_ms)
        try:
            replica.stored.write_history(chunk.rows, lacking.after if copy else chunk.through or lacking.after, turn)
        except InvalidName:
            self._handle_refusal(search, now_ms)
            return
        if copy is not None:
            copy.after = chunk.through
            copy.is_done = chunk.ended
            if not copy.is_done:  # moves wait while rows arrive
                search.pause_ms = self._partial_pause_ms
                replica.stored.asked_in_vain = False
            self._continue_copy(search, copy, now_ms, turn)
            return
        self._hope(search)
        if not chunk.ended:
            self._pull(search, now_ms, turn)
            return
        del self._asking[replica.id]
        if replica.stored.ahead_of_log:
            search.peer = None  # ignore a duplicate of this response
            self._plan(search, now_ms + self._patience_ms)
        else:
            replica.stored.history_complete(turn)
            del self._searches[replica.id]

    def _on_offer(self, search: _Search, offered: _PartialCopy, now_ms: float, turn: ReadyBuilder) -> None:
        """Start or resume copying a peer's incomplete history, unless another peer may still supply all of it."""
        assert search.peer is not None, "a request must be outstanding"
        if search.pause_ms < self._partial_pause_ms:
            self._handle_refusal(search, now_ms)
            return
        copy = search.copies.get(search.peer)
        if copy is None or copy.gaps != offered.gaps:
            copy = search.copies[search.peer] = offered
        self._continue_copy(search, copy, now_ms, turn)

    def _continue_copy(self, search: _Search, copy: _PartialCopy, now_ms: float, turn: ReadyBuilder) -> None:
        if copy.is_done:
            self._handle_refusal(search, now_ms)
        else:
            search.copy = copy
            self._pull(search, now_ms, turn)

    def _ask_next_peer(self, search: _Search, now_ms: float, turn: ReadyBuilder) -> None:
        """Ask the leader first, then the other peers in order. After the last one, back off."""
        replica = search.replica
        others = [member for member, node in replica.raft.configuration.places if node != replica.node]
        if not search.peers.issubset(others):
            search.copies.clear()  # the rows of a removed peer may have reached the others only after they were copied
        search.peers = frozenset(others)
        others.sort(key=lambda peer: peer != replica.raft.leader)

        search.peer = next((peer for peer in others if peer not in search.refused), None)
        if search.peer is not None:
            self._asking[replica.id] = search
            self._pull(search, now_ms, turn)
            return

        stored = replica.stored
        kept_since_ms = replica.time_at(now_ms, 0.0) - self._keep_ms()
        if now_ms < stored.inherits_until_ms:
            self._hope(search)
        if search.pause_ms == PAUSE_MAX_MS and stored.lacks_only_older(kept_since_ms) and not stored.ahead_of_log:
            stored.history_complete(turn)
            del self._searches[replica.id]
            return

        search.refused = frozenset()
        self._plan(search, now_ms + search.pause_ms)
        search.pause_ms = min(search.pause_ms * 2, PAUSE_MAX_MS)
        stored.asked_in_vain = search.pause_ms >= min(self._patience_ms * IN_VAIN_PATIENCES, PAUSE_MAX_MS)

    def _pull(self, search: _Search, now_ms: float, turn: ReadyBuilder) -> None:
        replica = search.replica
        peer = search.peer
        lacking = replica.stored.lacking
        assert lacking is not None, "only missing history is requested"
        assert peer is not None, "a peer must be selected"
        node = replica.members.node_of(peer)
        if node is None:
            search.patience.record_request(now_ms, None)
            return
        wait = self._links.of(node).expect(self._chunk_bytes, now_ms)
        search.patience.record_request(now_ms, wait)

        head = (replica.id, replica.replica, peer)
        after = (search.copy or lacking).after
        partial = search.copy is not None
        changed = replica.stored.changed
        documents = None
        if not partial and changed is not None:
            documents = changed.list_after(after)
        turn.send_after_sync(node, HistoryPull(*head, lacking.first, lacking.last, after, partial, documents))

    def _handle_refusal(self, search: _Search, now_ms: float) -> None:
        assert search.peer is not None, "a request must be outstanding"
        search.refused |= {search.peer}
        search.peer = search.copy = None
        del self._asking[search.replica.id]
        self._plan(search, now_ms)
