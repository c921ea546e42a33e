"""Writes bases: for one shard after the other, all its records, in objects that follow each other.

A base begins as a snapshot for another replica does (`cluster.core.snapshot.sender`): first every record is saved that lacks
entries up to the point, some in each turn. Then all are read in the order of their names. The shard is served meanwhile, so
some records contain later entries.

Invariant: the last object is handed out when all others have arrived, the bundles that the documents need, and the entries
that bring all records to the same moment. It never is if this node stops leading, the shard is split, or a document is doubted.
A base without its end does not count.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from cluster.archive.bases import BaseEnd, LastRow, Records, encode_end, encode_records
from cluster.archive.logs import LogPart
from cluster.archive.names import BaseName, parse_base_name
from cluster.archive.objects import Upload
from cluster.core.archiving.base_queue import BaseQueue
from cluster.core.archiving.code import CodeShipper
from cluster.core.archiving.config import ArchiveConfig
from cluster.core.archiving.lost_packs import LostPacks, PackCheck
from cluster.core.archiving.uploads import RETRY_MS, Uploads
from cluster.core.context import CoreContext
from cluster.core.snapshot.rate_limit import TokenBucket
from cluster.errors import StorageDamaged
from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId, Term
from cluster.shard.model.document import CheckpointHead, decode_head, packs_of
from cluster.shard.model.entries import plain_row
from cluster.shard.replica import ShardReplica
from cluster.shardmap.hashing import Interval
from cluster.storage.keys import document_of

READ_BYTES = 128 * 1024
"""Records read at a time. This takes a millisecond or two."""

NAMES_AT_ONCE = 1024
"""Names of large files read at a time."""

ROW_BYTES_MAX = 16 * 1024
"""A restored document whose last command was larger can only be shown as it was after the next one."""

OBJECTS_AT_ONCE_MAX = 2
"""Objects with records on their way to the store. They are in memory until they have arrived."""

DOUBT_PAUSE_MS = 1_000.0
"""How often to look whether a document is still doubted, or being shelved."""

LOOK_FOR_CODE_MS = 200.0
"""How often to look whether a missing bundle has come from another node."""

CODE_PATIENCE_MS = 10_000.0
"""If no node has sent a missing bundle for so long, it may be nowhere. Then the base is given up."""

STORE_PATIENCE_MS = 600_000.0
"""The same if the store has not taken a bundle, because it is away, or has a damaged one under this name."""

CODE_PAUSE_MS = 3_600_000.0
"""How long such a shard waits until its next base is begun. All its records are stored again then."""


@dataclass(slots=True)
class Base:
    """A base that is being written.

    led_term: in which this node leads the shard. term: of the entry at the point. time_ms: the shard's time there. began_ms:
    when it was begun, by the same time. commands: how many the replica had run then.

    saved: no record on disk lacks entries up to the point. files: hashes of the large files that documents named then.
    files_after: how far these are read; None at the end. after: records up to this name are read. through: none of them
    contains a later entry. codes, packs: what they need. records, rows, size: read, not handed out yet. objects: how many were
    handed out; on_its_way: how many of them have not arrived. complete: all records are read. waiting_ms: since when it has
    waited for a bundle. ended: its last object has arrived. logs: the archived objects with entries after the point.
    pack_check: None until the store has listed the packs.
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
    ended: bool = False
    logs: dict[str, None] = field(default_factory=dict)
    pack_check: PackCheck | None = None

    @property
    def stands(self) -> bool:
        """Whether the records that were read are still what the shard has."""
        replica = self.replica
        leads = replica.serves and replica.raft.term == self.led_term
        return leads and not replica.cache.doubted and replica.cache.interval == self.interval


class BaseWriter:
    """boot: how often this node has started. written: called when a base is complete. lost: called with a shard that has
    a base, if the store has lost packs of it. hurry_log: see `LogShipper.hurry`.
    """

    def __init__(
        self,
        context: CoreContext,
        config: ArchiveConfig,
        boot: int,
        code: CodeShipper,
        uploads: Uploads,
        lost_packs: LostPacks,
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
        self._queue = BaseQueue(context.clocks, config.base_commands, config.base_every_ms)
        self._code = code
        code.arrived = self._code_arrived
        self._base: Base | None = None
        self._number = 0
        self._due_ms = 0.0
        """When the present base goes on; infinite while it waits for the store."""

    @property
    def deadline_ms(self) -> float:
        """When `tick` has something to do."""
        return self._queue.deadline_ms if self._base is None else self._due_ms

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """A shard that is led here may have applied something."""
        self._queue.look_at(replica, now_ms)

    def start_over(self) -> None:
        """The store is another archive, which lacks what has arrived of the present base."""
        if self._base is not None:
            self._give_up(self._base)
        self._lost_packs.missing.clear()
        self._queue.hurry()

    def abandon(self, shard: ShardId) -> None:
        """The store may have lost what has arrived of this shard's present base."""
        if self._base is not None and self._base.replica.id == shard:
            self._give_up(self._base)

    def look_for_packs(self) -> None:
        """Check whether the operator has brought missing packs. Then their shards get another base."""

        def returned(shard: ShardId, now_ms: float) -> None:
            replica = self._context.replicas.get(shard)
            if replica is not None and replica.archive is not None:
                self._queue.postpone(replica, now_ms, 0.0)

        self._lost_packs.look_again(returned)

    def gap(self, shard: ShardId, first: LogIndex) -> None:
        """The archive has entries of a shard from `first` on, and not those right before. A base cannot bridge what is missing
        behind its point.
        """
        if self._base is not None and self._base.replica.id == shard and first > self._base.name.point + 1:
            self._give_up(self._base)

    def log_arrived(self, name: str, part: LogPart) -> None:
        """The archive has this part of an object with log entries. The present base may wait for it."""
        base = self._base
        if base is not None and base.name.shard == part.shard and part.last > base.name.point:
            base.logs[name] = None
            if not base.ended:
                self._go_on()

    def tick(self, now_ms: float, expired: Callable[[], bool]) -> None:
        """Go on with the present base, or begin the next one, for one slice of time."""
        base = self._base
        if base is not None and not base.stands:
            self._give_up(base)
            self.look_at(base.replica, now_ms)
        if self._base is None:
            self._begin_next(now_ms, expired)
        elif now_ms >= self._due_ms:
            if self._base.ended:
                self._check_packs(self._base)
            elif not self._base.saved:
                self._save(self._base)
            elif self._base.files_after is not None:
                self._read_files(self._base, now_ms)
            else:
                self._read(self._base, now_ms, expired)

    def _go_on(self) -> None:
        """The next turn has something to do for the present base."""
        self._due_ms = 0.0

    def _code_arrived(self) -> None:
        if self._base is not None:
            self._base.waiting_ms = math.inf
        self._go_on()

    def _begin_next(self, now_ms: float, expired: Callable[[], bool]) -> None:
        while (replica := self._queue.take(self._context.replicas, now_ms, expired)) is not None:
            raft, point = replica.raft, replica.applied
            if replica.request_tracker.led_term != raft.term:
                continue  # it is catching up, and is looked at again when it has
            if replica.cache.doubted or replica.cache.parked or _may_shelve_into_lost_pack(replica):
                self._queue.postpone(replica, now_ms, DOUBT_PAUSE_MS)
                continue
            self._number += 1
            line = raft.configuration.lineage.line
            self._base = Base(
                replica=replica,
                name=BaseName(replica.id, line, point, self._context.node, self._boot, self._number),
                led_term=raft.term,
                term=raft.term_of(point),
                time_ms=replica.time_ms,
                interval=replica.cache.interval,
                began_ms=self._context.clocks.time_of(replica, now_ms),
                commands=replica.commands_run,
                through=point,
            )
            self._save(self._base)
            return

    def _save(self, base: Base) -> None:
        """Save the next records that lack entries up to the point. In the next turn they can be read."""
        base.saved = base.replica.save_some(base.name.point, self._context.turn)
        self._go_on()

    def _read_files(self, base: Base, now_ms: float) -> None:
        """Read which large files documents name, before their records are read: what a record names then and no more at the end
        is needed for the moments between.
        """
        assert base.files_after is not None, "there are more"
        try:
            named, after = base.replica.stored.named_files(base.files_after, NAMES_AT_ONCE)
        except StorageDamaged as error:
            self._found_damaged(base, error, now_ms)
            return
        base.files += map(bytes.fromhex, named)
        base.files_after = after or None
        self._go_on()

    def _found_damaged(self, base: Base, error: StorageDamaged, now_ms: float) -> None:
        """Give up a base whose records cannot be read here. Then another replica will lead."""
        self._give_up(base)
        base.replica.found_unreadable(error.message, self._context.turn)
        self._context.replica_changed(base.replica, now_ms)

    def _read(self, base: Base, now_ms: float, expired: Callable[[], bool]) -> None:
        """Read records as far as the rate limit and the store allow. After the last ones, end the base."""
        while not base.complete and base.on_its_way < OBJECTS_AT_ONCE_MAX:
            self._due_ms = self._bucket.ready_at_ms(now_ms)
            if self._due_ms > now_ms or not self._read_next(base, now_ms) or expired():
                return
        if base.complete and not base.on_its_way:
            self._end(base, now_ms)
        elif base.complete or base.on_its_way == OBJECTS_AT_ONCE_MAX:
            self._due_ms = math.inf

    def _read_next(self, base: Base, now_ms: float) -> bool:
        """Read the next records. False if they are damaged."""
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
        base.through = max([base.through, *[LogIndex(head.applied_through) for head in heads]])
        base.complete = not records
        if records:
            base.after = records[-1][0]
        if base.size >= self._object_bytes or (base.complete and base.records):
            self._hand_out(base)
        return True

    def _hand_out(self, base: Base) -> None:
        """The next object is full."""
        place = (base.name, base.objects)
        encode = partial(encode_records, self._cluster, self._context.metadata.semantics, *place, base.records, base.rows)
        base.objects += 1
        base.on_its_way += 1
        base.records, base.rows, base.size = [], [], 0
        self._uploads.add(Upload(base.name.records(place[1]), encode), partial(self._stored, base))

    def _stored(self, base: Base, now_ms: float) -> None:
        base.on_its_way -= 1
        self._go_on()

    def _end(self, base: Base, now_ms: float) -> None:
        """All records have arrived. Hand out the last object if the entries and the bundles have, too."""
        assert base.replica.archive is not None, "archiving is on"
        if base.through > max(base.name.point, base.replica.archive.archived.through):
            self._due_ms = math.inf
            self._hurry_log(now_ms)  # the bases of other shards wait for this one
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
                lineage.lines,
                base.began_ms,
            )
            base.on_its_way = 1
            self._due_ms = math.inf
            files = sorted(set(base.files))
            encode = partial(encode_end, self._cluster, self._context.metadata.semantics, base.name, end, files)
            self._uploads.add(Upload(base.name.end, encode), partial(self._ended, base))
            return
        self._due_ms = now_ms + LOOK_FOR_CODE_MS
        base.waiting_ms = min(base.waiting_ms, now_ms)
        if now_ms - base.waiting_ms >= (STORE_PATIENCE_MS if self._code.busy else CODE_PATIENCE_MS):
            self._give_up(base)
            self._queue.postpone(base.replica, now_ms, CODE_PAUSE_MS)

    def _ended(self, base: Base, now_ms: float) -> None:
        """The last object has arrived. The base counts when its packs are known to be sound."""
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


def _may_shelve_into_lost_pack(replica: ShardReplica) -> bool:
    """Whether documents are being shelved whose pack was read back before the leader started over. The first base waits for
    that, so that it names the pack.
    """
    return bool(replica.cache.shelving) and replica.archive is not None and not replica.archive.archived.base


def _last_row(replica: ShardReplica, name: bytes, head: CheckpointHead) -> LastRow | None:
    """The history row that led to a record; None if it is not here or cannot be read. The base is complete without it."""
    try:
        found = replica.stored.history.ending_at(document_of(name), (head.epoch, head.index))
        if found is None:
            return None
        body = plain_row(found.body)
    except StorageDamaged:
        return None  # whoever reads it is told
    return (name, found.epoch, found.first_index, found.count, body) if len(body) <= ROW_BYTES_MAX else None
