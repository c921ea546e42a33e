"""Leaves documents that nobody uses to the archive: their records go there in packs, and then off the disks.

The leader looks for them in the records of its shards, some at a time, like for a base. Records have no time. But the shard's
bases say how far its log was when each was begun (`Archived.marks`). So a record without a later entry was not changed since.

A pack that arrives only after hours is not used. So the day in its name, by the time that never goes back, says when documents
began to need it. `cluster.archive.retention` relies on that.

Invariant: a document is shelved only after its pack was read back from the store, and while all nodes of its shard have an
archive: any of them may lead next.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from cluster.archive.bases import LastRow, Records
from cluster.archive.names import pack_name
from cluster.archive.objects import Download, Upload
from cluster.archive.packs import Pack, decode_pack, encode_pack
from cluster.core.archiving.config import ArchiveConfig
from cluster.core.archiving.downloads import Downloads
from cluster.core.archiving.uploads import Uploads
from cluster.core.context import CoreContext
from cluster.core.snapshot.rate_limit import TokenBucket
from cluster.errors import StorageDamaged
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ShardId, Term
from cluster.shard.apply.shelving import RECORD_BYTES_MAX, shelve_command
from cluster.shard.archived import last_before
from cluster.shard.model.document import RECORD_FORMAT, decode_head, decode_record, waiting_of
from cluster.shard.model.entries import RULES
from cluster.shard.persistence.last_rows import last_row
from cluster.shard.replica import ShardReplica
from cluster.shardmap.hashing import Interval
from cluster.storage.keys import document_of
from cluster.storage.records import NOT_WAITING

READ_BYTES: Final = 128 * 1024
"""Records read at a time. This takes a millisecond or two."""
PACK_BYTES: Final = 1024 * 1024
"""Of records. Whoever wants one of them reads the whole pack."""
LOOKS: Final = 16
"""A shard is searched so often in the time after which a document is cold."""
PAUSE_MS_MAX: Final = 3_600_000.0
PATIENCE_MS: Final = 3 * 3_600_000.0
"""For a pack to arrive."""


@dataclass(slots=True)
class _Search:
    """A shard in which cold documents are looked for.

    led_term: in which this node leads it. cut: records without a later entry are cold. after: records up to this name are read.
    found, rows: records for the next pack, and the last rows of their histories. pack: the one that is on its way; empty if
    none is. packed_ms: since when.
    """

    replica: ShardReplica
    led_term: Term
    interval: Interval
    cut: LogIndex
    after: bytes = b""
    found: Records = field(default_factory=list)
    rows: list[LastRow] = field(default_factory=list)
    size: int = 0
    pack: str = ""
    packed_ms: float = 0.0

    @property
    def stands(self) -> bool:
        """Whether this node still decides about these documents."""
        replica = self.replica
        leads = replica.serves and replica.health.may_propose and replica.request_tracker.led_term == self.led_term
        return leads and not replica.cache.doubted and replica.cache.interval == self.interval


class Packer:
    """boot: how often this node has started. shares_archive: whether another node has reported the same archive. ask: has the
    nodes of some shards report theirs.
    """

    def __init__(
        self,
        context: CoreContext,
        config: ArchiveConfig,
        boot: int,
        uploads: Uploads,
        downloads: Downloads,
        shares_archive: Callable[[NodeId], bool],
        ask: Callable[[list[ShardReplica]], None],
    ) -> None:
        self._context = context
        self._boot = boot
        self._cluster = context.cluster_id.hex()
        self._uploads = uploads
        self._downloads = downloads
        self._shares_archive = shares_archive
        self._ask = ask
        self._cold_ms = config.cold_after_ms
        self._bytes_min = config.cold_bytes_min
        self._bucket = TokenBucket(config.base_bytes_per_second, READ_BYTES, 0.0)
        self._searched: dict[ShardId, LogIndex] = {}
        """How far the log was that each shard was last searched for."""
        self._search: _Search | None = None
        self._queue: list[ShardId] = []
        """Shards that are still to be looked at, before all are again at `_again_ms`."""
        self._again_ms = 0.0
        self._due_ms = 0.0 if self._cold_ms else math.inf
        self._number = 0

    @property
    def deadline_ms(self) -> float:
        """When `tick` has something to do."""
        search = self._search
        return search.packed_ms + PATIENCE_MS if search is not None and search.pack else self._due_ms

    def start_over(self, now_ms: float) -> None:
        """The store may have lost the pack that was just read back."""
        if self._search is not None:
            self._search, self._due_ms = None, now_ms

    def _lacks(self, replica: ShardReplica) -> bool:
        """Whether some node of a shard has not reported this archive, so that it may be unable to read a pack."""
        return any(
            node != self._context.node and not self._shares_archive(node) for _, node in replica.raft.configuration.places
        )

    def tick(self, now_ms: float, expired: Callable[[], bool]) -> None:
        """Go on with the present search, or begin the next one, for one slice of time."""
        search = self._search
        if now_ms < self.deadline_ms:
            return
        if search is not None and search.pack:
            self._uploads.drop(search.pack)
        if search is not None and (search.pack or not search.stands):
            search = self._search = None
        if search is None:
            search = self._search = self._next(now_ms, expired)
        if search is None:
            self._due_ms = now_ms if self._queue else self._again_ms
            return
        self._due_ms = self._bucket.ready_at_ms(now_ms)
        if self._due_ms <= now_ms:
            self._read(search, now_ms)
            self._due_ms = self._bucket.ready_at_ms(now_ms)

    def _next(self, now_ms: float, expired: Callable[[], bool]) -> _Search | None:
        """The next shard that may have cold documents which were not looked for yet."""
        if now_ms >= self._again_ms:
            self._again_ms = now_ms + min(PAUSE_MS_MAX, self._cold_ms / LOOKS)
            self._queue = list(self._context.replicas) if RULES[self._context.metadata.semantics].shelves else []
        while self._queue:
            replica = self._context.replicas.get(self._queue.pop())
            search = None if replica is None else self._search_in(replica, now_ms)
            if search is not None:
                return search
            if expired():
                break
        return None

    def _search_in(self, replica: ShardReplica, now_ms: float) -> _Search | None:
        """A search in this shard, if it may have documents that have become cold."""
        term = replica.request_tracker.led_term
        if replica.id == SYSTEM_SHARD or replica.archive is None or term is None or not replica.serves or replica.cache.doubted:
            return None
        cut = last_before(replica.archive.archived.marks, self._context.clocks.time_of(replica, now_ms) - self._cold_ms)
        if cut <= self._searched.get(replica.id, 0) or not replica.health.may_propose:
            return None
        if self._lacks(replica):
            self._ask([replica])
            return None
        return _Search(replica, term, replica.cache.interval, cut)

    def _read(self, search: _Search, now_ms: float) -> None:
        """Read the next records, and pack those that are cold when there are enough."""
        replica = search.replica
        try:
            records = replica.stored.read(replica.cache.generation, search.after, READ_BYTES)
            found = [each for each in records if self._is_cold(search, *each, now_ms)]
            rows = [row for each in found if (row := _last_row(replica, *each))]
        except StorageDamaged as error:
            self._search = None
            replica.found_unreadable(error.message, self._context.turn)
            self._context.replica_changed(replica, now_ms)
            return
        self._bucket.charge(sum([len(body) for _, body in records]), now_ms)
        search.found += found
        search.rows += rows
        search.size += sum([len(body) for _, body in found]) + sum([len(row[-1]) for row in rows])
        if records:
            search.after = records[-1][0]
        if search.size >= PACK_BYTES or (search.found and not records):
            self._pack(search, now_ms)
        elif not records:
            self._searched[replica.id] = search.cut
            self._search = None

    def _is_cold(self, search: _Search, name: bytes, body: bytes, now_ms: float) -> bool:
        if not self._bytes_min <= len(body) <= RECORD_BYTES_MAX:
            return False
        head, document = decode_head(body), document_of(name)
        if head.format != RECORD_FORMAT or not head.alive or head.frozen or head.applied_through > search.cut:
            return False
        used = search.replica.request_tracker.is_used((document.space, document.key), now_ms - self._cold_ms)
        return not used and waiting_of(body) == NOT_WAITING

    # -- packs -------------------------------------------------------------------------------------------------------

    def _pack(self, search: _Search, now_ms: float) -> None:
        """Store what was found. Nothing more is read until that has arrived."""
        self._number += 1
        pack, at_ms = Pack(search.found, search.rows), self._context.clocks.time_of(search.replica, now_ms)
        name = pack_name(at_ms, self._context.node, self._boot, self._number, pack.digest)
        search.found, search.rows, search.size = [], [], 0
        search.pack, search.packed_ms = name, now_ms
        upload = Upload(name, partial(encode_pack, self._cluster, self._context.metadata.semantics, name, pack))
        self._uploads.add(upload, lambda now_ms: self._read_back(search, name, pack))

    def _read_back(self, search: _Search, name: str, pack: Pack) -> None:
        download = Download(name, lambda body: decode_pack(name, body, self._cluster))
        self._downloads.add(download, partial(self._shelve, search, name, pack))

    def _shelve(self, search: _Search, name: str, pack: Pack, there: Pack | Exception, now_ms: float) -> None:
        """The store has answered. If it has the pack, the documents in it need no disk any more, unless somebody uses them."""
        if self._search is not search:
            return  # it took too long
        search.pack, self._due_ms = "", now_ms
        if there != pack or not search.stands or self._lacks(search.replica):
            self._search = None
            return
        commands, cluster = [], self._context.cluster_id
        rows = {stored: (epoch, first_index) for stored, epoch, first_index, _, _ in pack.rows}
        for stored, body in pack.records:
            if self._is_cold(search, stored, body, now_ms):
                commands.append(shelve_command(document_of(stored), decode_record(body), name, cluster, rows.get(stored)))
        if commands:
            search.replica.request_tracker.get_cold_storage().propose(commands)
            self._context.schedule.ready[search.replica.id] = None


def _last_row(replica: ShardReplica, name: bytes, body: bytes) -> LastRow | None:
    """The last row of a document's history, if that and the record can come back in one command. Without it, the row stays."""
    try:
        row = last_row(replica.stored.history, document_of(name), decode_record(body).chain)
    except StorageDamaged:
        return None  # whoever reads it is told
    if row is None or len(body) + len(row.body) > RECORD_BYTES_MAX:
        return None
    return name, row.epoch, row.first_index, row.count, row.body
