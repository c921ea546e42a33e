"""Offloads idle documents: uploads their checkpoints to the archive in packs, and then removes them from disk.

The leader scans the checkpoints of its shards incrementally, as it does for a base. Checkpoints have no timestamp, but each
base records the log index at which it was started (`ArchiveProgress.marks`). A checkpoint with no later entry has not changed
since that time.

A pack whose upload takes hours is not used. The day in its name, which comes from the shard's monotonic time, therefore shows
when documents began to depend on it. `cluster.shard.archive.retention` relies on this.

Invariant: a document is offloaded only after its pack was read back from a store with this archive's id, and only while all
nodes of its shard use this archive, because any of them may become the leader.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from cluster.errors import StorageDamaged, Unavailable
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ShardId, Term
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.archiving.uploads import Uploads
from cluster.node.core.context import CoreContext
from cluster.node.core.snapshot.rate_limit import TokenBucket
from cluster.shard.apply.cold_storage import RECORD_BYTES_MAX, offload_command
from cluster.shard.archive.bases import LastRow, Records
from cluster.shard.archive.identity import bind_to_address, decode_identity
from cluster.shard.archive.names import IDENTITY, pack_name
from cluster.shard.archive.objects import Download, Store, Upload
from cluster.shard.archive.packs import Pack, decode_pack, encode_pack
from cluster.shard.archive_progress import last_before
from cluster.shard.map.hashing import Interval
from cluster.shard.model.document import RECORD_FORMAT, decode_head, decode_record, waiting_of
from cluster.shard.persistence.last_rows import last_row
from cluster.shard.proposals.cold_storage import ColdStorageQueue, is_used
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.checkpoints import NOT_WAITING
from cluster.shard.storage.keys import document_of

READ_BYTES: Final = 128 * 1024
"""The size of one read of checkpoints, which takes a millisecond or two."""
PACK_BYTES: Final = 1024 * 1024
"""The target size of a pack. It is small because loading one document reads the whole pack."""
LOOKS: Final = 16
"""The number of times that a shard is scanned during one `cold_after_ms` period."""
PAUSE_MS_MAX: Final = 3_600_000.0
PATIENCE_MS: Final = 3 * 3_600_000.0
"""The timeout for uploading a pack."""


@dataclass(slots=True)
class _Search:
    """The state of a scan of one shard for idle documents to offload.

    led_term: the term in which this node leads the shard.
    cut: a log index. A document counts as idle if no later entry has changed it.
    after: the cursor for reading checkpoints.
    found, rows: the checkpoints and last history rows for the next pack.
    pack: the name of the pack in flight; empty if there is none.
    packed_ms: when the upload of that pack started.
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
        """Whether this node can still offload these documents."""
        replica = self.replica
        leads = replica.serves and replica.health.may_propose and replica.request_tracker.led_term == self.led_term
        return leads and not replica.cache.unready.doubts.documents and replica.cache.interval == self.interval


class Packer:
    """The scanner that finds idle documents in the shards that this node leads, and offloads them to the archive in packs.

    boot: this node's boot count.
    shares_archive: returns whether a peer has reported the same archive id as this node.
    ask: asks the nodes that host the given shards for their archive ids.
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
        self._address = config.address
        self._uploads = uploads
        self._downloads = downloads
        self._shares_archive = shares_archive
        self._ask = ask

        self._cold_ms = config.cold_after_ms
        self._bytes_min = config.cold_bytes_min
        self._bucket = TokenBucket(config.base_bytes_per_second, READ_BYTES, 0.0)

        self._searched: dict[ShardId, LogIndex] = {}
        """The `cut` of each shard's last completed scan."""
        self._search: _Search | None = None
        self._queue: list[ShardId] = []
        """The shards that remain in this pass. The next pass starts at `_again_ms`."""
        self._again_ms = 0.0
        self._due_ms = 0.0 if self._cold_ms else math.inf
        self._number = 0

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work to do."""
        search = self._search
        return search.packed_ms + PATIENCE_MS if search is not None and search.pack else self._due_ms

    def start_over(self, now_ms: float) -> None:
        """Abandon the current scan, because the store may have lost the pack that was just read back."""
        if self._search is not None:
            self._search = None
            self._due_ms = now_ms

    def _lacks(self, replica: ShardReplica) -> bool:
        """Whether any node of a shard has not reported this archive's id, and so may be unable to read a pack."""
        return any(
            node != self._context.node and not self._shares_archive(node) for _, node in replica.raft.configuration.places
        )

    def tick(self, now_ms: float, expired: Callable[[], bool]) -> None:
        """Continue the current scan or start the next, for one time slice."""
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
        """Return a scan of the next shard that may have newly idle documents."""
        if now_ms >= self._again_ms:
            self._again_ms = now_ms + min(PAUSE_MS_MAX, self._cold_ms / LOOKS)
            self._queue = list(self._context.replicas)
        while self._queue:
            replica = self._context.replicas.get(self._queue.pop())
            search = None if replica is None else self._search_in(replica, now_ms)
            if search is not None:
                return search
            if expired():
                break
        return None

    def _search_in(self, replica: ShardReplica, now_ms: float) -> _Search | None:
        """Return a scan of this shard, or None if no document can have become idle or none can be offloaded now."""
        term = replica.request_tracker.led_term
        if (
            replica.id == SYSTEM_SHARD
            or replica.archive is None
            or term is None
            or not replica.serves
            or replica.cache.unready.doubts.documents
        ):
            return None

        cut = last_before(replica.archive.archived.marks, self._context.clocks.time_of(replica, now_ms) - self._cold_ms)
        if cut <= self._searched.get(replica.id, 0) or not replica.health.may_propose:
            return None
        if self._lacks(replica):
            self._ask([replica])
            return None
        return _Search(replica, term, replica.cache.interval, cut)

    def _read(self, search: _Search, now_ms: float) -> None:
        """Read the next checkpoints, and upload a pack once enough idle ones have been found."""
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
        head = decode_head(body)
        document = document_of(name)
        if head.format != RECORD_FORMAT or not head.alive or head.frozen or head.applied_through > search.cut:
            return False
        used = is_used(search.replica, (document.space, document.key), now_ms - self._cold_ms)
        return not used and waiting_of(body) == NOT_WAITING

    # -- packs -------------------------------------------------------------------------------------------------------

    def _pack(self, search: _Search, now_ms: float) -> None:
        """Upload the collected checkpoints as a pack. The scan pauses until the upload is done."""
        self._number += 1
        pack = Pack(search.found, search.rows)
        at_ms = self._context.clocks.time_of(search.replica, now_ms)
        name = pack_name(at_ms, self._context.node, self._boot, self._number, pack.digest)
        search.found = []
        search.rows = []
        search.size = 0
        search.pack = name
        search.packed_ms = now_ms
        upload = Upload(name, partial(encode_pack, self._cluster, self._context.metadata.log_version, name, pack))
        self._uploads.add(upload, lambda now_ms: self._read_back(search, name, pack))

    def _read_back(self, search: _Search, name: str, pack: Pack) -> None:
        assert search.replica.archive is not None, "archiving is on"
        read = partial(self._read_pack, name, search.replica.archive.archived.archive)
        self._downloads.add(Download.query(name, read), partial(self._offload, search, name, pack))

    def _read_pack(self, name: str, archive: bytes, store: Store) -> Pack:
        """Read a pack from the archive with the id `archive`. This may run in a thread. Raises ArchiveDamaged or Unavailable.

        The store can change between two periodic checks, as when a directory is unmounted. The id is read both before and
        after the pack, because the archive may disappear or return at any point.
        """
        self._check_archive(archive, store)
        body = store.read(name)
        self._check_archive(archive, store)
        return decode_pack(name, body, self._cluster)

    def _check_archive(self, archive: bytes, store: Store) -> None:
        if bind_to_address(decode_identity(self._cluster, store.read(IDENTITY)), self._address) != archive:
            raise Unavailable("the store holds a different archive")

    def _offload(self, search: _Search, name: str, pack: Pack, there: Pack | Exception, now_ms: float) -> None:
        """If the pack was read back intact, propose to offload those of its documents that are still idle."""
        if self._search is not search:
            return  # it timed out
        search.pack = ""
        self._due_ms = now_ms
        if there != pack or not search.stands or self._lacks(search.replica):
            self._search = None
            return
        commands = []
        cluster = self._context.cluster_id
        rows = {stored: (epoch, first_index) for stored, epoch, first_index, _, _ in pack.rows}
        for stored, body in pack.records:
            if self._is_cold(search, stored, body, now_ms):
                commands.append(offload_command(document_of(stored), decode_record(body), name, cluster, rows.get(stored)))
        if commands:
            search.replica.leader_tasks.get(ColdStorageQueue).propose(commands)
            self._context.schedule.ready[search.replica.id] = None


def _last_row(replica: ShardReplica, name: bytes, body: bytes) -> LastRow | None:
    """Return a document's last history row if it fits into one command with the checkpoint. Otherwise it stays on disk."""
    try:
        row = last_row(replica.stored.history, document_of(name), decode_record(body).chain)
    except StorageDamaged:
        return None  # a client that reads the history gets the error
    if row is None or len(body) + len(row.body) > RECORD_BYTES_MAX:
        return None
    return name, row.epoch, row.first_index, row.count, row.body
