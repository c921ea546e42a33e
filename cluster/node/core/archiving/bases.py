"""Writes base backups, one shard at a time: all of the shard's checkpoints, in a sequence of objects.

A base starts like a snapshot for another replica (`cluster.node.core.snapshot.sender`). First, every checkpoint that is behind
the base's point is saved, a few in each turn. Then all are read in name order. The shard keeps serving, so some checkpoints
include later entries.

Invariant: the `end` object is uploaded only after all other objects, the bundles that the documents need, and the entries that
bring all checkpoints to the same index. It is never uploaded if this node loses leadership, the shard splits, or a document is
suspected of divergence. A base without its `end` object is ignored.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from cluster.errors import StorageDamaged
from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId, Term
from cluster.node.core.archiving.base_queue import BaseQueue
from cluster.node.core.archiving.code import CodeShipper
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.pack_verifier import PackCheck, PackVerifier
from cluster.node.core.archiving.uploads import RETRY_MS, Uploads
from cluster.node.core.context import CoreContext
from cluster.node.core.snapshot.rate_limit import TokenBucket
from cluster.shard.archive.bases import BaseEnd, LastRow, Records, encode_end, encode_records
from cluster.shard.archive.logs import LogPart
from cluster.shard.archive.names import BaseName, parse_base_name
from cluster.shard.archive.objects import Upload
from cluster.shard.map.hashing import Interval
from cluster.shard.model.document import CheckpointHead, decode_head, packs_of
from cluster.shard.model.entries import plain_row
from cluster.shard.model.purge_summary import PurgeBounds
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.keys import document_of

READ_BYTES = 128 * 1024
"""The size of one read of checkpoints, which takes a millisecond or two."""

NAMES_AT_ONCE = 1024
"""The number of file references in one read."""

ROW_BYTES_MAX = 16 * 1024
"""The largest history row in a base. If a document's last row is larger, its restored history starts at the next command."""

OBJECTS_AT_ONCE_MAX = 2
"""The maximum number of checkpoint objects in flight. Each stays in memory until it is uploaded."""

DOUBT_PAUSE_MS = 1_000.0
"""The polling interval while a document is suspected of divergence or is being offloaded."""

LOOK_AT_REPLICA_MS = 100.0
"""The polling interval while the replica, or one of its documents, is behind its base."""

REPLICA_PATIENCE_MS = 10_000.0
"""How long a base waits for its replica. A document can stay parked for days, and other shards need bases meanwhile."""

LOOK_FOR_CODE_MS = 200.0
"""The polling interval while a missing bundle is being fetched from a peer."""

CODE_PATIENCE_MS = 10_000.0
"""How long to wait for a peer to send a missing bundle. After that it may not exist at all, so the base is abandoned."""

STORE_PATIENCE_MS = 600_000.0
"""How long to wait for a bundle's upload. The store may be unavailable, or have a corrupt object under that name."""

CODE_PAUSE_MS = 3_600_000.0
"""The delay before retrying a base that was abandoned for a missing bundle. The retry uploads all checkpoints again."""


@dataclass(slots=True)
class Base:
    """The state of a base backup that is being written.

    The base's point is the log index up to which every checkpoint in the base is complete.

    led_term: the term in which this node leads the shard.
    term, time_ms: the term and the shard's time at the base's point.
    began_ms, commands: the shard's time and the replica's command count when the base was started.
    through: the highest log index that any checkpoint read so far includes, or that may have purged one.
    floors: the shard's floors when the base was started. Later ones could refer to entries that a restore omits.
    saved: whether every checkpoint on disk is complete up to the point.
    files: the hashes of the large files that the shard's documents reference.
    files_after: the cursor for reading `files`; None when done.
    after: the cursor for reading checkpoints.
    codes, packs: the bundles and packs that the checkpoints reference.
    records, rows, size: the checkpoints and history rows collected for the base's next object, and their total size.
    objects: the number of objects submitted for upload.
    on_its_way: the number of objects still in flight.
    complete: whether all checkpoints have been read.
    waiting_ms: when the base began to wait for one of its bundles to be archived.
    ahead_ms: since when the base has been ahead of its replica; infinite if it is not.
    ended: whether the base's manifest, the object named `end`, has been uploaded.
    logs: the archived log objects with entries after the point.
    pack_check: the progress of verifying the packs; None until the store has listed them.
    """

    replica: ShardReplica
    name: BaseName
    led_term: Term
    term: Term
    time_ms: int
    interval: Interval
    began_ms: int
    commands: int
    through: LogIndex
    floors: dict[str, PurgeBounds]
    saved: bool = False
    files: list[bytes] = field(default_factory=list)
    files_after: bytes | None = b""
    after: bytes = b""
    codes: set[bytes] = field(default_factory=set)
    packs: set[str] = field(default_factory=set)
    records: Records = field(default_factory=list)
    rows: list[LastRow] = field(default_factory=list)
    size: int = 0
    objects: int = 0
    on_its_way: int = 0
    complete: bool = False
    waiting_ms: float = math.inf
    ahead_ms: float = math.inf
    ended: bool = False
    logs: dict[str, None] = field(default_factory=dict)
    pack_check: PackCheck | None = None

    @property
    def stands(self) -> bool:
        """Whether the checkpoints read so far are still valid for the shard."""
        replica = self.replica
        leads = replica.serves and replica.raft.term == self.led_term
        return leads and not replica.cache.unready.doubts.documents and replica.cache.interval == self.interval

    @property
    def is_ahead(self) -> bool:
        """Whether the base needs entries that a parked document, or a replica that is replaying its log, has not applied."""
        return not self.ended and self.replica.settled < self.through


class BaseWriter:
    """The writer of base backups for the shards that this node leads. It writes one base at a time, under a rate limit.

    boot: this node's boot count.
    written: called when a base is complete.
    lost: called with a shard when the object store has lost any of the shard's packs, provided that the shard already has a
    base.
    hurry_log: starts the next log object without waiting for the usual interval.
    """

    def __init__(
        self,
        context: CoreContext,
        config: ArchiveConfig,
        boot: int,
        code: CodeShipper,
        uploads: Uploads,
        lost_packs: PackVerifier,
        written: Callable[[Base, float], None],
        lost: Callable[[ShardReplica, float], None],
        hurry_log: Callable[[float], None],
    ) -> None:
        self._context = context
        self._boot = boot
        self._cluster = context.cluster_id.hex()
        self._uploads = uploads
        self._lost_packs = lost_packs
        self._written = written
        self._lost = lost
        self._hurry_log = hurry_log

        self._every_ms = config.base_every_ms
        self._object_bytes = config.object_bytes
        self._read_bytes = min(READ_BYTES, config.object_bytes)
        self._bucket = TokenBucket(config.base_bytes_per_second, self._read_bytes, 0.0)
        self._queue = BaseQueue(context.clocks, config)

        self._code = code
        code.arrived = self._code_arrived
        self._base: Base | None = None
        self._number = 0
        self._due_ms = 0.0
        """When to continue the current base; infinite while it waits for the store."""

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work to do."""
        return self._queue.deadline_ms if self._base is None else self._due_ms

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """Check whether a shard led here needs a base."""
        self._queue.look_at(replica, now_ms)

    def start_over(self) -> None:
        """Abandon the current base and all delays, because the store now contains a different archive."""
        if self._base is not None:
            self._give_up(self._base)
        self._lost_packs.missing.clear()
        self._queue.hurry()

    def abandon(self, shard: ShardId) -> None:
        """Abandon the current base if it is of this shard, because the store may have lost its objects."""
        if self._base is not None and self._base.replica.id == shard:
            self._give_up(self._base)

    def look_for_packs(self) -> None:
        """Check whether the operator has put back missing packs, and if so schedule new bases for their shards."""

        def on_returned(shard: ShardId, now_ms: float) -> None:
            replica = self._context.replicas.get(shard)
            if replica is not None and replica.archive is not None:
                self._queue.postpone(replica, now_ms, 0.0)

        self._lost_packs.look_again(on_returned)

    def gap(self, shard: ShardId, first: LogIndex) -> None:
        """Handle a gap that ends just before `first`. The current base is abandoned if the gap extends beyond its point."""
        if self._base is not None and self._base.replica.id == shard and first > self._base.name.point + 1:
            self._give_up(self._base)

    def log_arrived(self, name: str, part: LogPart) -> None:
        """Record an uploaded part of a log object, for which the current base may be waiting."""
        base = self._base
        if base is not None and base.name.shard == part.shard and part.last > base.name.point:
            base.logs[name] = None
            if not base.ended:
                self._advance()

    def tick(self, now_ms: float, expired: Callable[[], bool]) -> None:
        """Continue the current base or start the next, for one time slice."""
        base = self._base
        if base is not None and not base.stands:
            self._give_up(base)
            self.look_at(base.replica, now_ms)

        if self._base is None:
            self._begin_next(now_ms, expired)
        elif self._base.is_ahead:
            self._wait_for_replica(self._base, now_ms)
        elif now_ms >= self._due_ms:
            self._base.ahead_ms = math.inf
            if self._base.ended:
                self._check_packs(self._base)
            elif not self._base.saved:
                self._save(self._base, now_ms)
            elif self._base.files_after is not None:
                self._read_files(self._base, now_ms)
            else:
                self._read(self._base, now_ms, expired)

    def _wait_for_replica(self, base: Base, now_ms: float) -> None:
        """Pause a base until its replica has caught up, and abandon it if that takes too long."""
        self._due_ms = now_ms + LOOK_AT_REPLICA_MS
        base.ahead_ms = min(base.ahead_ms, now_ms)
        if now_ms - base.ahead_ms >= REPLICA_PATIENCE_MS:
            self._give_up(base)
            self._queue.postpone(base.replica, now_ms, DOUBT_PAUSE_MS)

    def _advance(self) -> None:
        """Continue the current base in the next turn."""
        self._due_ms = 0.0

    def _code_arrived(self) -> None:
        if self._base is not None:
            self._base.waiting_ms = math.inf
        self._advance()

    def _begin_next(self, now_ms: float, expired: Callable[[], bool]) -> None:
        while (replica := self._queue.take(self._context.replicas, now_ms, expired)) is not None:
            raft = replica.raft
            point = replica.applied
            if replica.request_tracker.led_term != raft.term:
                continue  # it is catching up, and is examined again afterwards
            if replica.cache.unready.doubts.documents or replica.cache.unready.parked or _may_offload_into_lost_pack(replica):
                self._queue.postpone(replica, now_ms, DOUBT_PAUSE_MS)
                continue
            if self._queue.dates_archive(replica) and self._advance_time(replica, now_ms):
                self._queue.postpone(replica, now_ms, LOOK_AT_REPLICA_MS)
                continue
            self._number += 1
            timeline = raft.configuration.lineage.timeline
            self._base = Base(
                replica=replica,
                name=BaseName(replica.id, timeline, point, self._context.node, self._boot, self._number),
                led_term=raft.term,
                term=raft.term_of(point),
                time_ms=replica.time_ms,
                interval=replica.cache.interval,
                began_ms=self._context.clocks.time_of(replica, now_ms),
                commands=replica.commands_run,
                through=point,
                floors=replica.cache.purged.floors,
            )
            self._save(self._base, now_ms)
            return

    def _advance_time(self, replica: ShardReplica, now_ms: float) -> bool:
        """Propose an entry with the current time if the shard has been idle. Return whether one was proposed."""
        assert replica.archive is not None, "archiving is on"
        time_ms = self._context.clocks.time_of(replica, now_ms)
        is_current = replica.applied > replica.archive.archived.base and time_ms - replica.applier.now_ms < self._every_ms / 2
        if is_current or not replica.archive.archived.base:
            return False
        with self._context.work_for(replica):
            replica.proposer.clock.keep(now_ms, time_ms)
            index = replica.proposer.propose_now([], now_ms, self._context.turn)
            self._context.replica_changed(replica, now_ms)
        return index is not None

    def _save(self, base: Base, now_ms: float) -> None:
        """Save the next checkpoints that are behind the point. They are readable in the next turn."""
        base.saved = base.replica.save_some(base.name.point, self._context.turn)
        if not base.saved and base.replica.cache.unready.oldest_missed <= base.name.point:  # a run is paused
            self._due_ms = now_ms + LOOK_AT_REPLICA_MS
        else:
            self._advance()

    def _read_files(self, base: Base, now_ms: float) -> None:
        """Read the next file references.

        They are read before the checkpoints, because a file that a document drops while the base is being written is still
        needed to restore the points in between.
        """
        assert base.files_after is not None, "there are more"
        try:
            named, after = base.replica.stored.named_files(base.files_after, NAMES_AT_ONCE)
        except StorageDamaged as error:
            self._found_damaged(base, error, now_ms)
            return
        base.files += map(bytes.fromhex, named)
        base.files_after = after or None
        self._advance()

    def _found_damaged(self, base: Base, error: StorageDamaged, now_ms: float) -> None:
        """Abandon a base whose checkpoints are unreadable here, so that another replica takes over as leader."""
        self._give_up(base)
        base.replica.found_unreadable(error.message, self._context.turn)
        self._context.replica_changed(base.replica, now_ms)

    def _read(self, base: Base, now_ms: float, expired: Callable[[], bool]) -> None:
        """Read as many checkpoints as the rate limit and the store allow, and finish the base after the last ones."""
        while not base.complete and base.on_its_way < OBJECTS_AT_ONCE_MAX:
            self._due_ms = self._bucket.ready_at_ms(now_ms)
            if self._due_ms > now_ms or not self._read_next(base, now_ms) or expired():
                return
        if base.complete and not base.on_its_way:
            self._end(base, now_ms)
        elif base.complete or base.on_its_way == OBJECTS_AT_ONCE_MAX:
            self._due_ms = math.inf

    def _read_next(self, base: Base, now_ms: float) -> bool:
        """Read the next checkpoints. Returns False if they are corrupt."""
        replica = base.replica
        try:
            records = replica.stored.read(replica.cache.generation, base.after, self._read_bytes)
            heads = [decode_head(body) for _, body in records]
            packs = packs_of([body for _, body in records])
            rows = [row for (name, _), head in zip(records, heads, strict=True) if (row := _last_row(replica, name, head))]
        except StorageDamaged as error:
            self._found_damaged(base, error, now_ms)
            return False

        size = sum([len(name) + len(body) for name, body in records]) + sum([len(row[-1]) for row in rows])
        self._bucket.charge(size, now_ms)
        base.size += size
        base.records += records
        base.rows += rows
        base.codes.update([head.code_hash for head in heads if head.alive])
        base.packs.update(packs)
        base.through = max([base.through, _last_purge(replica), *[LogIndex(head.applied_through) for head in heads]])

        base.complete = not records
        if records:
            base.after = records[-1][0]
        if base.size >= self._object_bytes or (base.complete and base.records):
            self._hand_out(base)
        return True

    def _hand_out(self, base: Base) -> None:
        """Upload the buffered checkpoints as the base's next object."""
        identity = (base.name, base.objects)
        encode = partial(encode_records, self._cluster, self._context.metadata.log_version, *identity, base.records, base.rows)
        base.objects += 1
        base.on_its_way += 1
        base.records = []
        base.rows = []
        base.size = 0
        self._uploads.add(Upload(base.name.records(identity[1]), encode), partial(self._on_part_stored, base))

    def _on_part_stored(self, base: Base, now_ms: float) -> None:
        base.on_its_way -= 1
        self._advance()

    def _end(self, base: Base, now_ms: float) -> None:
        """All checkpoints are uploaded. Upload the `end` object once the required entries and bundles are archived too."""
        assert base.replica.archive is not None, "archiving is on"
        if base.through > max(base.name.point, base.replica.archive.archived.through):
            self._due_ms = math.inf
            self._hurry_log(now_ms)  # the bases of other shards are waiting for this one
            return

        if base.name.shard == SYSTEM_SHARD:
            base.codes |= self._context.metadata.codes | self._code.at_hand(self._context.metadata.current.parts)
        if self._code.ship(base.codes):
            lineage = base.replica.raft.configuration.lineage
            end = BaseEnd(
                base.objects,
                base.term,
                base.through,
                base.time_ms,
                *base.interval,
                lineage.forks,
                tuple(sorted(base.packs)),
                lineage.timelines,
                base.began_ms,
                tuple(sorted(base.codes)),
                tuple(sorted(base.replica.cache.purged.erased.items())),
                tuple(sorted(base.floors.items())),
            )
            base.on_its_way = 1
            self._due_ms = math.inf
            files = sorted(set(base.files))
            encode = partial(encode_end, self._cluster, self._context.metadata.log_version, base.name, end, files)
            self._uploads.add(Upload(base.name.end, encode), partial(self._on_end_stored, base))
            return

        self._due_ms = now_ms + LOOK_FOR_CODE_MS
        base.waiting_ms = min(base.waiting_ms, now_ms)
        if now_ms - base.waiting_ms >= (STORE_PATIENCE_MS if self._code.busy else CODE_PATIENCE_MS):
            self._give_up(base)
            self._queue.postpone(base.replica, now_ms, CODE_PAUSE_MS)

    def _on_end_stored(self, base: Base, now_ms: float) -> None:
        """The `end` object is uploaded. The base is complete once its packs have been verified."""
        base.ended = True
        if base.packs:
            self._check_packs(base)
        else:
            self._complete(base, now_ms)

    def _check_packs(self, base: Base) -> None:
        self._due_ms = math.inf
        assert base.replica.archive is not None, "archiving is on"
        checked = partial(self._packs_checked, base)
        if base.pack_check is None:
            self._lost_packs.begin(base.name, base.packs, parse_base_name(base.replica.archive.archived.base_folder), checked)
        else:
            self._lost_packs.read_next(base.pack_check, checked)

    def _packs_checked(self, base: Base, check: PackCheck | Exception, now_ms: float) -> None:
        if self._base is not base:
            return
        if isinstance(check, Exception):
            self._due_ms = now_ms + RETRY_MS
        elif check.unread:
            base.pack_check = check
            self._check_packs(base)
        elif check.lost:
            self._base = None
            self._lost_packs.missing[base.name.shard] = check.lost
            self._queue.postpone(base.replica, now_ms, self._every_ms)
            if base.replica.archive is not None and base.replica.archive.archived.base_folder:
                self._lost(base.replica, now_ms)
        else:
            self._complete(base, now_ms)

    def _complete(self, base: Base, now_ms: float) -> None:
        self._base = None
        self._lost_packs.missing.pop(base.name.shard, None)
        self._written(base, now_ms)
        self.look_at(base.replica, now_ms)

    def _give_up(self, base: Base) -> None:
        self._base = None
        self._uploads.drop(base.name.folder)


def _may_offload_into_lost_pack(replica: ShardReplica) -> bool:
    """Whether documents are being offloaded into a pack that was verified before the leader started over.

    The first base waits for the offload, so that it references the pack and verifies it again.
    """
    return bool(replica.cache.offloading) and replica.archive is not None and not replica.archive.archived.base


def _last_purge(replica: ShardReplica) -> LogIndex:
    """Return the last purge that a replica has applied. It leaves no checkpoint that would show that a base includes it."""
    return LogIndex(replica.cache.purged.through)


def _last_row(replica: ShardReplica, name: bytes, head: CheckpointHead) -> LastRow | None:
    """Return the history row that produced a checkpoint, or None if it is absent, corrupt or too large. It is optional."""
    try:
        found = replica.stored.history.ending_at(document_of(name), (head.epoch, head.index))
        if found is None:
            return None
        body = plain_row(found.body)
    except StorageDamaged:
        return None  # a client that reads the history gets the error
    return (name, found.epoch, found.first_index, found.count, body) if len(body) <= ROW_BYTES_MAX else None
