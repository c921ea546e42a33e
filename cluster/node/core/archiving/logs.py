"""Ships committed log entries: one object for all shards that this node leads, periodically or when an object is full.

Idle shards cost nothing. Only one object is in flight at a time, so each shard's next entries follow from its archived index,
and no other state is needed.

An object waits until the bundles that its commands reference are archived. Their deployment is in the system shard's log, but
that log may lag.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Set
from functools import partial
from itertools import chain
from typing import NamedTuple

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.archiving.erasures import notes_of
from cluster.node.core.archiving.uploads import Uploads
from cluster.raft.messages import Run
from cluster.shard.apply.kinds import NEED_CODE
from cluster.shard.archive.hints import IsolationHint, upload_of
from cluster.shard.archive.logs import LogPart, Piece, encode_log, part_of
from cluster.shard.archive.names import DAY_MS, log_name
from cluster.shard.archive.objects import Upload
from cluster.shard.archive_progress import first_to_ship
from cluster.shard.faults.isolations import logged_in
from cluster.shard.model.entries import SPLIT_MARK, CommandKind, LogCommand, decode_entry
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.replica import ShardReplica

ROLL_CALL_MS = 6 * 3600 * 1000.0
"""The interval between roll calls, in which a log object also reports the archived index of each idle shard. The followers are
then notified again, because one that missed a report keeps its log until the next. Each day's first object has a roll call too,
so that a survey knows where to find one.
"""
READ_BYTES = 256 * 1024
"""The size of one log read. The time slice is checked between reads."""
LOOK_FOR_CODE_MS = 20.0
CODE_PATIENCE_MS = 10_000.0
"""The maximum time that an object waits for a bundle. Later objects do not wait for the same bundle again, so that one lost or
corrupt bundle cannot block all shards.
"""
_HEAL = int(CommandKind.HEAL)
_NOTED = NEED_CODE | {_HEAL}


class LogObject(NamedTuple):
    """A summary of an object with log entries that this node has uploaded to the archive.

    healed: for each shard, the index of the last entry that contains a heal.
    began_ms: when the object was started.
    """

    name: str
    parts: list[LogPart]
    healed: dict[ShardId, LogIndex]
    began_ms: float


OnUploaded = Callable[[LogObject, float], None]
"""A callback that receives an uploaded object and the current time."""
OnUnreadable = Callable[[ShardReplica, StorageDamaged, float], None]
"""A callback that receives a replica whose log is unreadable, the error, and the current time."""


class _DeferredUpload(NamedTuple):
    """A log object whose upload waits until the bundles in `codes` are archived, but no longer than until `until_ms`.

    stored: called with the current time once the upload has succeeded.
    """

    upload: Upload
    stored: Callable[[float], None]
    codes: Set[bytes]
    until_ms: float


class LogShipper:
    """The uploader that batches the committed entries of all shards that this node leads into log objects.

    boot: this node's boot count.
    every_ms: the interval between two objects.
    object_bytes: the size at which an object is full.
    stamp: returns the timestamp for a leader's next entry (`Clocks.stamp`).
    ship_code: uploads the given bundles if necessary, and returns whether all of them are archived.
    """

    def __init__(
        self,
        node: NodeId,
        boot: int,
        metadata: MetadataCache,
        cluster_id: bytes,
        replicas: dict[ShardId, ShardReplica],
        uploads: Uploads,
        arrived: OnUploaded,
        unreadable: OnUnreadable,
        every_ms: float,
        object_bytes: int,
        stamp: Callable[[ShardReplica, int], int],
        ship_code: Callable[[Set[bytes]], bool],
    ) -> None:
        self._node = node
        self._boot = boot
        self._metadata = metadata
        self._cluster_id = cluster_id
        self._replicas = replicas
        self._uploads = uploads
        self._arrived = arrived
        self._unreadable = unreadable
        self._every_ms = every_ms
        self._object_bytes = object_bytes
        self._stamp = stamp
        self._ship_code = ship_code

        self.behind: dict[ShardId, None] = {}
        """The shards led here that have unarchived entries for the next object."""
        self._due: dict[ShardId, None] = {}
        """The shards that remain for the current object. A finished shard is not read again, even if it commits more."""
        self.busy = False
        """Whether an object is being assembled."""
        self.deadline_ms = 0.0
        """When to start the next object. An empty object is not uploaded."""

        self._in_flight = False
        self._hurried = False
        self._number = 0
        self._called_ms = -math.inf
        """The time of the last roll call."""
        self._called_day = 0
        self._to_call: list[ShardId] = []
        """The idle shards that remain for the current object's roll call."""

        self._began_ms = 0.0
        self._pieces: list[Piece] = []
        self._bytes = 0
        self._codes: set[bytes] = set()
        self._healed: dict[ShardId, LogIndex] = {}
        self._held: _DeferredUpload | None = None
        self.overdue: set[bytes] = set()
        """The bundles for which an object's wait has timed out."""

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """Queue a shard led here if it has unarchived entries."""
        hold = replica.archive
        assert hold is not None, "archiving is on"
        if hold.archived.through < replica.settled:
            self.behind[replica.id] = None

    def hurry(self, now_ms: float) -> None:
        """Start the next object without waiting for the interval."""
        if self.busy or self._in_flight:
            self._hurried = True
        else:
            self.deadline_ms = min(self.deadline_ms, now_ms)

    def tick(self, now_ms: float, wall_ms: int, expired: Callable[[], bool]) -> None:
        """Assemble the object that is due, for one time slice, and upload it when it is complete."""
        if self._held is not None:
            if now_ms >= self.deadline_ms:
                self._hand_out(self._held, now_ms)
            return

        if self.behind and not (self.busy or self._in_flight):
            self.deadline_ms = min(self.deadline_ms, now_ms + self._every_ms)
        if now_ms >= self.deadline_ms:
            self.deadline_ms = math.inf
            self._began_ms = now_ms
            self.busy = True
            self._due = self.behind
            self.behind = {}
            if now_ms >= self._called_ms + ROLL_CALL_MS or wall_ms // DAY_MS != self._called_day:
                self._called_ms = now_ms
                self._called_day = wall_ms // DAY_MS
                self._to_call = [shard for shard in self._replicas if shard not in self._due]

        while self.busy:
            if self._due and self._bytes < self._object_bytes:
                self._read_next(now_ms)
            elif self._to_call:
                self._call(self._to_call.pop())
            else:
                self._ship(now_ms, wall_ms)
            if expired():
                return

    def _read_next(self, now_ms: float) -> None:
        """Add entries of the first due shard to the object, or dequeue the shard if it has no more."""
        shard = next(iter(self._due))
        begun = self._pieces[-1] if self._pieces and self._pieces[-1][0].shard == shard else None
        runs: list[Run] = []
        try:
            runs = self._entries(self._replicas.get(shard), begun)
            for index, command in _commands_in(runs):
                if command.kind in NEED_CODE:
                    self._codes.add(command.code_hash)
                if command.kind == _HEAL:
                    self._healed[shard] = index
        except StorageDamaged as error:
            self._unreadable(self._replicas[shard], error, now_ms)

        if not runs:
            del self._due[shard]
            if begun is None:
                self._tell_of_cut(shard)
            return

        self._bytes += sum([len(payload) for run in runs for payload in run.payloads])
        if begun is None:
            now = self._replicas[shard].raft.configuration
            self._pieces.append((part_of(shard, now.lineage, runs[0].first_index, runs[-1].last_index, now.inherited), runs))
        else:
            part, before = begun
            self._pieces[-1] = (part_of(shard, part.lineage, part.first, runs[-1].last_index, part.inherited), before + runs)

    def _entries(self, replica: ShardReplica | None, begun: Piece | None) -> list[Run]:
        """Read a shard's next unarchived entries. Raises StorageDamaged.

        Returns none if this node no longer leads the shard, or if the entries do not continue the part `begun` because the log
        was truncated or the shard was recovered. The next object then includes them.
        """
        if replica is None or replica.archive is None or not replica.serves:
            return []
        after = replica.archive.archived.through if begun is None else begun[0].last
        first = first_to_ship(after, replica.raft.snapshot.index, replica.raft.configuration)
        if first > replica.settled:
            return []
        if begun is not None and (first != after + 1 or begun[0].lineage != replica.raft.configuration.lineage):
            return []
        runs = _with_cessions(replica, replica.raft.entries(first, replica.settled, READ_BYTES))
        return list(map(replica.isolations.for_archive, runs))

    def _tell_of_cut(self, shard: ShardId) -> None:
        """Add an empty part if all unarchived entries were truncated, because no later entry may follow to reveal the gap."""
        replica = self._replicas.get(shard)
        if replica is None or replica.archive is None or not replica.serves:
            return
        raft = replica.raft
        through = replica.archive.archived.through
        last = replica.settled
        if through < last and first_to_ship(through, raft.snapshot.index, raft.configuration) == last + 1:
            self._pieces.append((part_of(shard, raft.configuration.lineage, LogIndex(last + 1), last), []))

    def _ship(self, now_ms: float, wall_ms: int) -> None:
        next_ms = now_ms if self._bytes >= self._object_bytes else self._began_ms + self._every_ms
        pieces = self._pieces
        self._pieces = []
        self._bytes = 0
        self.busy = False
        self._due, self.behind = {}, {**self._due, **self.behind}
        if not pieces:
            self.deadline_ms = self._called_ms + ROLL_CALL_MS
            return

        self._number += 1
        self._in_flight = True
        replicas = [self._replicas[part.shard] for part, _ in pieces if part.shard in self._replicas]
        at_ms = max([self._stamp(replica, wall_ms) for replica in replicas], default=wall_ms)  # restores read the newest days
        name = log_name(at_ms, self._node, self._boot, self._number)
        cluster = self._cluster_id.hex()
        encode = partial(encode_log, cluster, self._metadata.log_version, pieces)
        notes = [*notes_of(cluster, pieces, self._replicas), *[upload_of(cluster, hint) for hint in _abandoned_in(pieces)]]
        stored = partial(
            self._finish_upload, LogObject(name, [part for part, _ in pieces], self._healed, self._began_ms), next_ms
        )

        codes = self._codes
        self._codes = set()
        self._healed = {}
        self._hand_out(
            _DeferredUpload(Upload(name, encode), partial(self._note, notes, stored), codes, now_ms + CODE_PATIENCE_MS), now_ms
        )

    def _hand_out(self, held: _DeferredUpload, now_ms: float) -> None:
        """Upload an object, unless it must still wait for code."""
        if now_ms >= held.until_ms:
            self.overdue |= held.codes
        if self._ship_code(held.codes) or self._ship_code(held.codes - self.overdue):
            self._held = None
            self.deadline_ms = math.inf
            self._uploads.add(held.upload, held.stored)
        else:
            self._held = held
            self.deadline_ms = now_ms + LOOK_FOR_CODE_MS

    def _note(self, notes: list[Upload], stored: Callable[[float], None], now_ms: float) -> None:
        """Upload an object's erasure markers and isolation hints. The object counts as archived only after all of them."""
        if notes:
            self._uploads.add(notes[0], partial(self._note, notes[1:], stored))
        else:
            stored(now_ms)

    def _call(self, shard: ShardId) -> None:
        """Add an empty part that reports the archived index of an idle shard, if this node leads it."""
        replica = self._replicas.get(shard)
        if replica is None or replica.archive is None or not replica.serves:
            return
        archived = replica.archive.archived
        lineage = replica.raft.configuration.lineage
        if archived.through and archived.line == lineage.timeline:
            self._pieces.append((part_of(shard, lineage, LogIndex(archived.through + 1), archived.through), []))

    def _finish_upload(self, shipped: LogObject, next_ms: float, now_ms: float) -> None:
        """Finish an object's upload. If the object was full, the next one starts immediately."""
        next_ms = now_ms if self._hurried else next_ms
        self._in_flight = self._hurried = False
        self._arrived(shipped, now_ms)
        self.deadline_ms = max(now_ms, next_ms if self.behind else self._called_ms + ROLL_CALL_MS)


def _with_cessions(replica: ShardReplica, runs: list[Run]) -> list[Run]:
    """Extend entries that include a fork by the splits that directly follow it. Returns none until those are applied.

    Without these splits, the new timeline would seem to own the ranges that its survivor ceded. Raises StorageDamaged.
    """
    raft = replica.raft
    last = runs[-1].last_index
    fork = raft.configuration.lineage.until(last).fork
    if fork < runs[0].first_index:
        return runs
    for index in map(LogIndex, range(fork + 1, raft.last_index + 1)):
        (run,) = raft.entries(index, index, READ_BYTES)
        if run.payloads[0][:1] != bytes([SPLIT_MARK]):
            break
        if index > replica.settled:
            return []
        if index > last:
            runs = [*runs, run]
    return runs


def _abandoned_in(pieces: list[Piece]) -> Iterator[IsolationHint]:
    """Yield a retention hint for each unsafe isolation in these entries."""
    for part, runs in pieces:
        for each in chain.from_iterable(map(logged_in, runs)):
            if each.isolation.epoch:
                yield IsolationHint(part.shard, part.lineage.until(each.index).timeline, each.isolation.index, each.index)


def _commands_in(runs: list[Run]) -> Iterator[tuple[LogIndex, LogCommand]]:
    """Yield the commands that need code or heal a document, each with its index. Raises StorageDamaged."""
    for run in runs:
        for index, payload in enumerate(run.payloads, run.first_index):
            if payload and payload[0] != SPLIT_MARK:
                yield from [(LogIndex(index), each) for each in decode_entry(payload).commands if each.kind in _NOTED]
