"""Ensures that a majority of a shard's voters has an uploaded file before a command references it.

The leader asks each voter to hold the file, and the voter replies after its fsync. The exchange is repeated for as long as a
client is waiting, so a lost message or a new leader needs no persistent protocol state.
"""

from __future__ import annotations

import math
from typing import Final

from cluster.errors import InvalidRequest
from cluster.ids import NodeId
from cluster.node.core.context import CoreContext
from cluster.node.core.files.fetcher import FileFetcher
from cluster.node.core.files.verifier import FileVerifier
from cluster.shard.files.state import Files, Upload
from cluster.shard.messages.files import Hold, HoldQuery, HoldReply, HoldRequest
from cluster.shard.replica import ShardReplica

ASK_AGAIN_MS: Final = 500.0
KNOWN_MS: Final = 10_000.0
"""How long to cache that nodes do not know an upload. The client that referenced it must be rejected within this time."""


class FileQuorumTracker:
    """Replicates each uploaded file to a quorum of its shard's voters before commands may reference the file.

    It implements both the leader's and the voters' side, for all local shards.

    fetcher: downloads the files that this node has agreed to hold but does not have yet.
    """

    def __init__(self, context: CoreContext, files: Files, fetcher: FileFetcher) -> None:
        self._node = context.node
        self._connected = context.connected
        self._liveness = context.liveness
        self._replicas = context.replicas
        self._routing = context.routing
        self._turn = context.turn
        self._files = files
        self._fetcher = fetcher
        self._verifier = FileVerifier(files, self._confirm)
        self._due_ms: dict[Upload, float] = {}
        """When to recheck each upload for which requests were sent."""
        self._known_until_ms: dict[Upload, float] = {}
        """When the cached replies that nodes do not know an upload expire."""

    @property
    def deadline_ms(self) -> float:
        """When requests to voters must next be sent or repeated."""
        if self._files.promised_soon or self._verifier.busy:
            return -math.inf
        if not self._files.wanted:
            return math.inf
        return min(self._due_ms.get(upload, -math.inf) for upload in self._files.wanted)

    def tick(self, now_ms: float) -> None:
        """Send requests for the uploads that local leaders are waiting for."""
        for hold in self._files.promised_soon.values():
            self._files.renew(hold, self._turn.batch)
            self._files.need(hold.hash, hold.size)
        self._files.promised_soon.clear()
        self._verifier.step(self._turn.batch)

        for upload in [each for each in self._files.wanted if now_ms >= self._due_ms.get(each, -math.inf)]:
            self._look_for_bytes(upload)
            replica = self._replicas.get(self._routing.shard_of(*upload[0]))
            silent = [] if replica is None or not replica.leads else self._silent(replica, upload)
            if silent and replica is not None:
                self._due_ms[upload] = now_ms + ASK_AGAIN_MS
                self._ask(replica, upload, silent)
            elif upload in self._files.unknown and now_ms < self._known_until_ms.setdefault(upload, now_ms + KNOWN_MS):
                self._due_ms[upload] = now_ms + ASK_AGAIN_MS  # a voter may return, or its reply be lost with its connection
            else:
                self._files.forget(upload)
                self._known_until_ms.pop(upload, None)
                self._due_ms.pop(upload, None)

    def _look_for_bytes(self, upload: Upload) -> None:
        """Fetch an upload for which this node has a hold but no data, and record which other nodes are missing it.

        Replies from before the leader needed the upload are discarded, because those nodes may have received it since.
        """
        hold = self._files.find(*upload)
        if hold is None:
            return
        if upload not in self._due_ms and not self._files.has(hold.hash):
            self._fetcher.ask_anew(hold)
        self._files.unknown.pop(upload, None)
        if hold.hash in self._files.lacked_by:
            self._files.unknown[upload] = set(self._files.lacked_by[hold.hash])

    def _silent(self, replica: ShardReplica, upload: Upload) -> list[NodeId]:
        """Return the reachable voters that have not replied yet.

        The list is empty once a majority has the file. A voter with a full disk never replies, and the others fetch the file
        when a command references it.
        """
        configuration = replica.raft.configuration
        halves = [[*map(replica.members.node_of, half)] for half in (configuration.voters, configuration.outgoing) if half]
        holders = self._files.holders.get(upload[1], set()) if self._files.find(*upload) is not None else set()
        if all(2 * sum(node in holders for node in half) > len(half) for half in halves):
            return []
        nodes = {node for half in halves for node in half}
        answered = holders | self._files.unknown.get(upload, set())
        reached = self._liveness.reachable(self._connected) | {self._node}
        return sorted(node for node in nodes if node in reached and node not in answered)

    def _ask(self, replica: ShardReplica, upload: Upload, nodes: list[NodeId]) -> None:
        hold = self._files.find(*upload)
        for node in nodes:
            if node != self._node:
                self._turn.send_now(node, HoldQuery(*upload[0], upload[1]) if hold is None else HoldRequest(replica.id, hold))
            elif hold is None:
                self._files.unknown.setdefault(upload, set()).add(node)
            elif self._files.has(hold.hash):
                self._promise(node, hold)

    # -- the voter's side --------------------------------------------------------------------------------------------

    def on_request(self, node: NodeId, item: HoldRequest, now_ms: float) -> None:
        """Handle a leader's request to hold a file. Raises InvalidRequest if its document belongs to another shard."""
        hold = item.hold
        if self._routing.shard_of(hold.space, hold.key) != item.shard:
            raise InvalidRequest(f"{hold.space}/{hold.key} does not belong to shard {item.shard}")
        if item.shard not in self._replicas or self._files.no_room:
            return  # the leader retries, and can usually proceed without this node
        before = self._files.find((hold.space, hold.key), hold.upload)
        if before is None:
            self._files.keep(hold, self._turn.batch)
        elif before.until_ms < hold.until_ms:  # a repeated request extends the hold
            self._files.renew(hold, self._turn.batch)
        self._promise(node, hold)

    def on_query(self, node: NodeId, item: HoldQuery, now_ms: float) -> None:
        """Handle a new leader's query for an upload.

        A hold without data counts as absent, because the data may never arrive.
        """
        hold = self._files.find((item.space, item.key), item.upload)
        if hold is None or not self._files.has(hold.hash):
            self._turn.send_now(node, HoldReply(item.space, item.key, item.upload, None))
        else:
            self._promise(node, hold)

    def _promise(self, node: NodeId, hold: Hold) -> None:
        """Confirm a hold once the file is intact and durable. A copy from an earlier upload may have become corrupt."""
        self._verifier.request(node, hold, self._turn.batch)

    def _confirm(self, node: NodeId, hold: Hold) -> None:
        """Confirm a hold whose file is verified, or fetch the file if it is missing."""
        is_stored = self._files.has(hold.hash)
        if node == self._node:
            if is_stored:
                self._turn.files_kept.append(hold.upload)
        elif is_stored:
            self._turn.send_when_durable(node, HoldReply(hold.space, hold.key, hold.upload, hold))
        else:
            self._fetcher.fetch(hold, node)

    def on_reply(self, node: NodeId, item: HoldReply, now_ms: float) -> None:
        """Handle a voter's reply, which either confirms that it has the file or reports that it does not know the upload."""
        upload = ((item.space, item.key), item.upload)
        if upload not in self._files.wanted:
            return
        if item.hold is None:
            self._files.unknown.setdefault(upload, set()).add(node)
            return
        self._files.note_holder(node, item.upload)
        if self._files.find(*upload) is None:
            self._files.keep(item.hold, self._turn.batch)
            self._fetcher.fetch(item.hold, node)
            self._files.unknown.pop(upload, None)
            self._due_ms.pop(upload, None)  # the other voters can now be asked to hold it
