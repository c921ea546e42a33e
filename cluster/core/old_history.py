"""Looks for history that is to be deleted, a little at a time: old commands (`cluster.shard.persistence.old_history`), and what
the archive has of documents that nobody uses (`last_rows`).
"""

from __future__ import annotations

import math
from contextlib import suppress
from functools import partial
from typing import Final

from cluster.core.archiving.history import HistoryShipper
from cluster.core.context import CoreContext
from cluster.errors import StorageDamaged
from cluster.ids import SYSTEM_SHARD, DocumentId, ShardId
from cluster.shard.persistence.last_rows import drop_packed
from cluster.shard.persistence.old_history import ANYTHING
from cluster.shard.replica import ShardReplica

SLICE_MS: Final = 2.0
PAUSE_MS: Final = 100.0
"""Between two slices: a fiftieth of a core, for some hundred thousand documents an hour."""
FIRST_MS: Final = 60_000.0
"""After the start. By then the node knows the clocks of its peers, and has more urgent things done."""
ALONE_MS: Final = 1_000.0
"""Until a node without peers looks whether it has some again."""
EVERY_MS: Final = 24 * 3600 * 1000.0
"""Between two looks at all documents."""


class HistoryCutter:
    """archive: gets what is to be deleted before. packs: whether documents that nobody uses leave the disks."""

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
            archive.on_arrived = self._go_on
        self._shards: list[ShardId] = []
        """Those that are still to be looked at. The last one comes first."""
        self._after: DocumentId | None = None
        """In that shard, the documents up to this one are done."""
        self.busy = False  # what is old can wait
        self.deadline_ms = now_ms + min(FIRST_MS, EVERY_MS)
        """When `tick` has something to do."""

    def tick(self, now_ms: float) -> None:
        """Go on for one slice of time. What is old by the earliest of all known clocks is old."""
        if now_ms < self.deadline_ms:
            return
        if not self._settings.cuts_history and not self._packs:
            self._shards, self.deadline_ms = [], now_ms + EVERY_MS
            return
        if self._peers and not self._clocks.known:  # this node knows only its own clock, and that may be wrong
            self.deadline_ms = now_ms + ALONE_MS
            return
        expired, wall_ms = self._slice(SLICE_MS), now_ms + self._clocks.earliest_ms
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
                return  # the same document is next
            self._after = document
            if self._after is None:
                self._shards.pop()
            if self._shards and expired():
                return
        self.deadline_ms = now_ms + EVERY_MS

    def _go_on(self, now_ms: float) -> None:
        self.deadline_ms = now_ms
        self._schedule.parts_called = True

    def _cut_next(self, replica: ShardReplica, wall_ms: float) -> DocumentId | None:
        """Cut the history of the shard's next document. Returns it; None at the end, while history is being received, and if
        the disk does not tell which document is next.
        """
        stored = replica.stored
        if replica.id == SYSTEM_SHARD or stored.lacking is not None or replica.health.damaged or replica.health.failed:
            return None
        if self._settings.cuts_history:
            stored.note_cut(self._turn.batch)
        document: DocumentId | None = None
        with suppress(StorageDamaged):  # whoever reads it is told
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
