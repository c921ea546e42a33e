"""Scrubs the archive: reads one object back in each round, to detect corruption that a listing cannot show.

The shards led here take turns. Each cycles through the checkpoint objects and packs of its base, and its audited log objects.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import chain

from cluster.errors import ArchiveDamaged
from cluster.ids import ShardId
from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.context import CoreContext
from cluster.shard.archive.bases import decode_end, decode_with_rows
from cluster.shard.archive.logs import decode_log
from cluster.shard.archive.names import BaseName, parse_base_name
from cluster.shard.archive.objects import Download, Store
from cluster.shard.archive.packs import decode_pack
from cluster.shard.archive_progress import ArchiveProgress
from cluster.shard.replica import ShardReplica


class Scrubber:
    """A background check that reads archived objects back, one at a time, to detect corruption.

    lost: called with a shard for which an object is missing or corrupt.
    """

    def __init__(self, context: CoreContext, downloads: Downloads, lost: Callable[[ShardReplica, float], None]) -> None:
        self._context = context
        self._cluster = context.cluster_id.hex()
        self._downloads = downloads
        self._lost = lost
        self._queue: list[ShardId] = []
        """The shards that remain in this pass."""
        self._pass = 0
        """A counter that selects each shard's object in this pass."""
        self._reading = False

    def begin_round(self, now_ms: float) -> None:
        """Read an object of the next shard, unless the previous read is still in flight."""
        if self._reading:
            return
        if not self._queue:
            self._queue = [shard for shard, replica in self._context.replicas.items() if replica.serves]
            # Seed the counter from the clock. Otherwise a node that restarts often would always read the same objects.
            self._pass = self._pass + 1 if self._pass else self._context.clocks.read_ms(now_ms)
        while self._queue and not self._reading:
            replica = self._context.replicas.get(self._queue.pop())
            if replica is None or replica.archive is None or not replica.serves:
                continue
            archived = replica.archive.archived
            if archived.base and (base := parse_base_name(archived.base_folder)) is not None:
                self._reading = True
                download = Download.query(f"{base.folder}#scrub", partial(self._read, base, archived.audited_logs, self._pass))
                self._downloads.add(download, partial(self._report_corruption, replica, archived))

    def _read(self, base: BaseName, logs: tuple[str, ...], turn: int, store: Store) -> None:
        """Read and decode the object that `turn` selects. Raises ArchiveDamaged and Unavailable."""
        end = decode_end(store.read(base.end), self._cluster, base)
        names = list(chain(map(base.records, range(end.objects)), end.packs, logs))
        if not names:
            return
        number = turn % len(names)
        name = names[number]
        body = store.read(name)
        if number < end.objects:
            decode_with_rows(body, self._cluster, base, number)
        else:
            (decode_log if name in logs else decode_pack)(name, body, self._cluster)

    def _report_corruption(
        self, replica: ShardReplica, read: ArchiveProgress, outcome: Exception | None, now_ms: float
    ) -> None:
        """Report corruption. Other errors are ignored, because audits already report an unavailable store."""
        self._reading = False
        is_held = self._context.replicas.get(replica.id) is replica
        if isinstance(outcome, ArchiveDamaged) and is_held and replica.archive and replica.archive.archived.continues(read):
            self._lost(replica, now_ms)
