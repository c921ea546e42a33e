"""Sees to it that a majority of a shard's voters has an uploaded file before a command names it.

The leader asks the voters, and each answers after its sync. If the message or the answer is lost, or a new leader knows nothing
of the upload, this happens again while somebody waits: nobody has to remember anything.
"""

from __future__ import annotations

import math
from typing import Final

from cluster.core.context import CoreContext
from cluster.core.files.fetcher import FileFetcher
from cluster.errors import InvalidRequest
from cluster.ids import NodeId
from cluster.shard.messages.files import Hold, HoldQuery, HoldReply, HoldRequest
from cluster.shard.model.files import Files, Upload
from cluster.shard.replica import ShardReplica

ASK_AGAIN_MS: Final = 500.0
KNOWN_MS: Final = 10_000.0
"""How long it is remembered that nodes know nothing of an upload. Whoever sent its name must be refused by then."""


class FileQuorumTracker:
    """Of all shards of this node. receipts: brings the files that are promised and not here."""

    def __init__(self, context: CoreContext, files: Files, fetcher: FileFetcher) -> None:
        self._node = context.node
        self._connected = context.connected
        self._liveness = context.liveness
        self._replicas = context.replicas
        self._router = context.router
        self._turn = context.turn
        self._files = files
        self._fetcher = fetcher
        self._due_ms: dict[Upload, float] = {}
        """When to look again at each upload that was asked about."""
        self._known_until_ms: dict[Upload, float] = {}
        """Until when it is remembered that nodes know nothing of an upload."""

    @property
    def deadline_ms(self) -> float:
        """When voters must be asked, or asked again."""
        if self._files.promised_soon:
            return -math.inf
        if not self._files.wanted:
            return math.inf
        return min(self._due_ms.get(upload, -math.inf) for upload in self._files.wanted)

    def tick(self, now_ms: float) -> None:
        """Ask about the uploads for which leaders here wait."""
        for hold in self._files.promised_soon.values():
            self._files.renew(hold, self._turn.batch)
            self._files.need(hold.hash, hold.size)
        self._files.promised_soon.clear()
        for upload in [each for each in self._files.wanted if now_ms >= self._due_ms.get(each, -math.inf)]:
            self._look_for_bytes(upload)
            replica = self._replicas.get(self._router.shard_of(*upload[0]))
            silent = [] if replica is None or not replica.leads else self._silent(replica, upload)
            if silent and replica is not None:
                self._due_ms[upload] = now_ms + ASK_AGAIN_MS
                self._ask(replica, upload, silent)
            elif upload in self._files.unknown and now_ms < self._known_until_ms.setdefault(upload, now_ms + KNOWN_MS):
                self._due_ms[upload] = now_ms + ASK_AGAIN_MS  # a voter may come back, or its answer go with its connection
            else:
                self._files.forget(upload)
                self._known_until_ms.pop(upload, None)
                self._due_ms.pop(upload, None)

    def _look_for_bytes(self, upload: Upload) -> None:
        """Fetch an upload that this node has only promised, and note who lacks it, too. What nodes said before the leader
        wanted it does not count: they may have got it since.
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
        """The voters that can be asked and have not answered. None once a majority has the file: one with a full disk never
        answers, and the others fetch it when a command names it.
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
                self._turn.files_kept.append(hold.upload)

    # -- the other voters --------------------------------------------------------------------------------------------

    def on_request(self, node: NodeId, item: HoldRequest, now_ms: float) -> None:
        """A leader wants this node to keep a file. Raises InvalidRequest if it is of another shard."""
        hold = item.hold
        if self._router.shard_of(hold.space, hold.key) != item.shard:
            raise InvalidRequest(f"{hold.space}/{hold.key} is not of shard {item.shard}")
        if item.shard not in self._replicas or self._files.no_room:
            return  # the leader asks again, and mostly goes on without this node
        before = self._files.find((hold.space, hold.key), hold.upload)
        if before is None:
            self._files.keep(hold, self._turn.batch)
        elif before.until_ms < hold.until_ms:  # a copy that is asked for again gets more time
            self._files.renew(hold, self._turn.batch)
        self._promise(node, hold)

    def on_query(self, node: NodeId, item: HoldQuery, now_ms: float) -> None:
        """A new leader asks for an upload. A promise without the bytes is of no use to it: they may never come."""
        hold = self._files.find((item.space, item.key), item.upload)
        if hold is None or not self._files.has(hold.hash):
            self._turn.send_now(node, HoldReply(item.space, item.key, item.upload, None))
        else:
            self._promise(node, hold)

    def _promise(self, node: NodeId, hold: Hold) -> None:
        """Answer once the bytes are on the disk."""
        if self._files.has(hold.hash):
            self._turn.send_when_durable(node, HoldReply(hold.space, hold.key, hold.upload, hold))
        else:
            self._fetcher.fetch(hold, node)

    def on_reply(self, node: NodeId, item: HoldReply, now_ms: float) -> None:
        """A voter has the file, or does not have the upload."""
        upload = ((item.space, item.key), item.upload)
        if upload not in self._files.wanted:
            return
        if item.hold is None:
            self._files.unknown.setdefault(upload, set()).add(node)
            return
        self._files.heard(node, item.upload)
        if self._files.find(*upload) is None:
            self._files.keep(item.hold, self._turn.batch)
            self._fetcher.fetch(item.hold, node)
            self._files.unknown.pop(upload, None)
            self._due_ms.pop(upload, None)  # now the others can be asked to have it
