"""Incremental deletion of document history in the background.

It deletes expired commands (`cluster.shard.persistence.history_truncation`) and the archived history of cold documents
(`last_rows`).
"""

from __future__ import annotations

import math
from contextlib import suppress
from functools import partial
from typing import Final

from cluster.errors import StorageDamaged
from cluster.ids import SYSTEM_SHARD, DocumentId, ShardId
from cluster.node.core.archiving.history import HistoryShipper
from cluster.node.core.context import CoreContext
from cluster.shard.persistence.history_truncation import ANYTHING
from cluster.shard.persistence.last_rows import drop_packed
from cluster.shard.replica import ShardReplica

SLICE_MS: Final = 2.0
PAUSE_MS: Final = 100.0
"""The pause between two slices. This uses 2% of a core and covers a few hundred thousand documents per hour."""
FIRST_MS: Final = 60_000.0
"""The delay after startup. By then, the node knows its peers' clocks and has finished more urgent work."""
ALONE_MS: Final = 1_000.0
"""The retry interval while the node knows the clock of none of its peers."""
EVERY_MS: Final = 24 * 3600 * 1000.0
"""The interval between two full scans."""


class HistoryRetention:
    """A background task that scans all local documents and deletes their expired history.

    archive: archives the history before it is deleted.
    packs: whether idle documents are offloaded to the archive.
    """

    def __init__(self, context: CoreContext, now_ms: float, archive: HistoryShipper | None = None, *, packs: bool) -> None:
        self._replicas = context.replicas
        self._peers = context.peers
        self._clocks = context.clocks
        self._slice = context.slice
        self._turn = context.turn
        self._schedule = context.schedule
        self._work_for = context.work_for
        self._settings = context.metadata.settings

        self._archive = archive
        self._packs = packs
        if archive is not None:
            archive.on_arrived = self._advance

        self._shards: list[ShardId] = []
        """The shards that remain to be scanned, processed from the end."""
        self._after: DocumentId | None = None
        """The last document that was processed in the current shard."""
        self.busy = False  # deletion is never urgent
        self.deadline_ms = now_ms + min(FIRST_MS, EVERY_MS)
        """When `tick` next has work."""

    def tick(self, now_ms: float) -> None:
        """Continue the scan for one time slice. Expiry is measured by the earliest known clock."""
        if now_ms < self.deadline_ms:
            return
        if not self._settings.cuts_history and not self._packs:
            self._shards = []
            self.deadline_ms = now_ms + EVERY_MS
            return
        if self._peers and not self._clocks.known:  # only the local clock is known, and it may be wrong
            self.deadline_ms = now_ms + ALONE_MS
            return

        expired = self._slice(SLICE_MS)
        wall_ms = now_ms + self._clocks.earliest_ms
        self._shards = self._shards or list(self._replicas)
        self.deadline_ms = now_ms + PAUSE_MS
        while self._shards:
            replica = self._replicas.get(self._shards[-1])
            document = None
            if replica is not None:
                with self._work_for(replica):
                    document = self._cut_next(replica, wall_ms)
            if self._archive is not None and self._archive.waits:
                self.deadline_ms = math.inf
                return  # retry the same document next time
            self._after = document
            if self._after is None:
                self._shards.pop()
            if self._shards and expired():
                return

        self.deadline_ms = now_ms + EVERY_MS

    def _advance(self, now_ms: float) -> None:
        self.deadline_ms = now_ms
        self._schedule.tasks_due = True

    def _cut_next(self, replica: ShardReplica, wall_ms: float) -> DocumentId | None:
        """Truncate the history of the shard's next document, and return that document.

        Returns None at the end of the shard, while history is being received, or if the next document cannot be read from disk.
        """
        stored = replica.stored
        if replica.id == SYSTEM_SHARD or stored.lacking is not None or replica.health.damaged or replica.health.failed:
            return None

        if self._settings.cuts_history:
            stored.note_cut(self._turn.batch)

        document: DocumentId | None = None
        with suppress(StorageDamaged):  # readers of this history will get the error
            document = stored.history.next_document(self._after)
            if document is None:
                return None
            if self._packs and drop_packed(replica.cache, stored.history, document, self._turn.batch):
                return document
            keep_ms = self._settings.kept_ms(document.space)
            if stored.old_history is not None and keep_ms < math.inf:
                may_go = ANYTHING if self._archive is None else partial(self._archive.has, stored.history, wall_ms, document)
                stored.old_history.cut(document, int(wall_ms - keep_ms), self._turn.batch, may_go)
        return document
