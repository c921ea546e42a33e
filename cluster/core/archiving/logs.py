"""Ships committed log entries: at intervals, or when there are enough, one object with those of all shards that this node
leads. Idle shards cost nothing.

One object is on its way at a time. So what a shard ships next follows from what has arrived, and nothing else is remembered.

An object waits for the code that its commands name. The deployment is in the log of the system shard, but that may lag.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Set
from functools import partial
from itertools import chain
from typing import NamedTuple

from cluster.archive.hints import Abandoned, upload_of
from cluster.archive.logs import LogPart, Piece, encode_log, part_of
from cluster.archive.names import DAY_MS, log_name
from cluster.archive.objects import Upload
from cluster.core.archiving.erasures import notes_of
from cluster.core.archiving.uploads import Uploads
from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.raft.messages import Run
from cluster.shard.apply.kinds import NEED_CODE
from cluster.shard.archived import first_to_ship
from cluster.shard.isolations import logged_in
from cluster.shard.model.entries import SPLIT_MARK, CommandKind, LogCommand, decode_entry
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.replica import ShardReplica

ROLL_CALL_MS = 6 * 3600 * 1000.0
"""How often an object also says of the idle shards how far they are. Then the other replicas are told again, too: one may have
missed it, and keeps its log until it hears. Each day's first object says it as well, so that a survey knows where to look."""
READ_BYTES = 256 * 1024
"""Entries read at a time, between two looks at the clock."""
LOOK_FOR_CODE_MS = 20.0
CODE_PATIENCE_MS = 10_000.0
"""An object waits no longer for code, and later ones do not wait for the same. One bundle that is lost, or damaged in the
store, must not hold back all shards."""
_HEAL = int(CommandKind.HEAL)
_NOTED = NEED_CODE | {_HEAL}


class LogObject(NamedTuple):
    """healed: by shard, the last entry with a heal. began_ms: when the object was begun."""

    name: str
    parts: list[LogPart]
    healed: dict[ShardId, LogIndex]
    began_ms: float


Arrived = Callable[[LogObject, float], None]
"""Called with an object that has arrived, and the present time."""
Unreadable = Callable[[ShardReplica, StorageDamaged, float], None]
"""Called with a replica whose log cannot be read, why, and the present time."""


class _Held(NamedTuple):
    """An object that waits for these bundles. stored: see `Uploads.add`."""

    upload: Upload
    stored: Callable[[float], None]
    codes: Set[bytes]
    until_ms: float


class LogShipper:
    """boot: how often this node has started. every_ms: between two objects. object_bytes: an object ends at this size.
    stamp: see `Clocks.stamp`. ship_code: see `CodeShipper.ship`.
    """

    def __init__(
        self,
        node: NodeId,
        boot: int,
        metadata: MetadataCache,
        cluster_id: bytes,
        replicas: dict[ShardId, ShardReplica],
        uploads: Uploads,
        arrived: Arrived,
        unreadable: Unreadable,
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
        """Shards led here with entries that the archive lacks, for the next object."""
        self._due: dict[ShardId, None] = {}
        """The same for the present one. What is read of it is not read again, whatever comes meanwhile."""
        self.busy = False
        """Whether an object is begun and not complete."""
        self.deadline_ms = 0.0
        """When the next object is begun. Without anything to say it is not stored."""
        self._on_its_way = False
        self._hurried = False
        self._number = 0
        self._called_ms = -math.inf
        """When an object last said how far the idle shards are."""
        self._called_day = 0
        self._to_call: list[ShardId] = []
        """Shards of which the present object is still to say that."""
        self._began_ms = 0.0
        self._pieces: list[Piece] = []
        self._bytes = 0
        self._codes: set[bytes] = set()
        self._healed: dict[ShardId, LogIndex] = {}
        self._held: _Held | None = None
        self.overdue: set[bytes] = set()
        """The code of objects that have waited in vain."""

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """A shard that is led here may have applied something."""
        hold = replica.archive
        assert hold is not None, "archiving is on"
        if hold.archived.through < replica.settled:
            self.behind[replica.id] = None

    def hurry(self, now_ms: float) -> None:
        """Begin the next object without waiting for the interval."""
        if self.busy or self._on_its_way:
            self._hurried = True
        else:
            self.deadline_ms = min(self.deadline_ms, now_ms)

    def tick(self, now_ms: float, wall_ms: int, expired: Callable[[], bool]) -> None:
        """Read what is due, for one slice of time, and ship it when it is complete."""
        if self._held is not None:
            if now_ms >= self.deadline_ms:
                self._hand_out(self._held, now_ms)
            return
        if self.behind and not (self.busy or self._on_its_way):
            self.deadline_ms = min(self.deadline_ms, now_ms + self._every_ms)
        if now_ms >= self.deadline_ms:
            self.deadline_ms = math.inf
            self._began_ms = now_ms
            self.busy = True
            self._due, self.behind = self.behind, {}
            if now_ms >= self._called_ms + ROLL_CALL_MS or wall_ms // DAY_MS != self._called_day:
                self._called_ms, self._called_day = now_ms, wall_ms // DAY_MS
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
        """Add entries of the first shard that is due. If it has no more, the next one follows."""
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
            lineage = self._replicas[shard].raft.configuration.lineage
            self._pieces.append((part_of(shard, lineage, runs[0].first_index, runs[-1].last_index), runs))
        else:
            part, before = begun
            self._pieces[-1] = (part_of(shard, part.lineage, part.first, runs[-1].last_index), before + runs)

    def _entries(self, replica: ShardReplica | None, begun: Piece | None) -> list[Run]:
        """The next entries that the archive lacks; empty if this node cannot tell or does not lead any more, or if they do not
        go on where the part ends that was begun: its log was cut since then, or the shard recovered. The next object has them.
        Raises StorageDamaged.
        """
        if replica is None or replica.archive is None or not replica.serves:
            return []
        after = replica.archive.archived.through if begun is None else begun[0].last
        first = first_to_ship(after, replica.raft.snapshot.index, replica.raft.configuration)
        if first > replica.settled:
            return []
        if begun is not None and (first != after + 1 or begun[0].lineage != replica.raft.configuration.lineage):
            return []
        return list(map(replica.isolations.for_archive, replica.raft.entries(first, replica.settled, READ_BYTES)))

    def _tell_of_cut(self, shard: ShardId) -> None:
        """Add a part without entries if all that the archive lacks were cut: no later entry may come to show the gap."""
        replica = self._replicas.get(shard)
        if replica is None or replica.archive is None or not replica.serves:
            return
        raft, through, last = replica.raft, replica.archive.archived.through, replica.settled
        if through < last and first_to_ship(through, raft.snapshot.index, raft.configuration) == last + 1:
            self._pieces.append((part_of(shard, raft.configuration.lineage, LogIndex(last + 1), last), []))

    def _ship(self, now_ms: float, wall_ms: int) -> None:
        next_ms = now_ms if self._bytes >= self._object_bytes else self._began_ms + self._every_ms
        pieces, self._pieces, self._bytes, self.busy = self._pieces, [], 0, False
        self._due, self.behind = {}, {**self._due, **self.behind}
        if not pieces:
            self.deadline_ms = self._called_ms + ROLL_CALL_MS
            return
        self._number += 1
        self._on_its_way = True
        replicas = [self._replicas[part.shard] for part, _ in pieces if part.shard in self._replicas]
        at_ms = max([self._stamp(replica, wall_ms) for replica in replicas], default=wall_ms)  # restores read the newest days
        name = log_name(at_ms, self._node, self._boot, self._number)
        cluster = self._cluster_id.hex()
        encode = partial(encode_log, cluster, self._metadata.semantics, pieces)
        notes = [*notes_of(cluster, pieces, self._replicas), *[upload_of(cluster, hint) for hint in _abandoned_in(pieces)]]
        stored = partial(self._stored, LogObject(name, [part for part, _ in pieces], self._healed, self._began_ms), next_ms)
        codes, self._codes, self._healed = self._codes, set(), {}
        self._hand_out(
            _Held(Upload(name, encode), partial(self._note, notes, stored), codes, now_ms + CODE_PATIENCE_MS), now_ms
        )

    def _hand_out(self, held: _Held, now_ms: float) -> None:
        """Have an object stored, unless it is to wait for code."""
        if now_ms >= held.until_ms:
            self.overdue |= held.codes
        if self._ship_code(held.codes) or self._ship_code(held.codes - self.overdue):
            self._held, self.deadline_ms = None, math.inf
            self._uploads.add(held.upload, held.stored)
        else:
            self._held, self.deadline_ms = held, now_ms + LOOK_FOR_CODE_MS

    def _note(self, notes: list[Upload], stored: Callable[[float], None], now_ms: float) -> None:
        """An object has arrived. It counts only when the notes of its erasures and the hints of its isolations have too."""
        if notes:
            self._uploads.add(notes[0], partial(self._note, notes[1:], stored))
        else:
            stored(now_ms)

    def _call(self, shard: ShardId) -> None:
        """Add a part without entries for an idle shard, if it is led here."""
        replica = self._replicas.get(shard)
        if replica is None or replica.archive is None or not replica.serves:
            return
        archived, lineage = replica.archive.archived, replica.raft.configuration.lineage
        if archived.through and archived.line == lineage.line:
            self._pieces.append((part_of(shard, lineage, LogIndex(archived.through + 1), archived.through), []))

    def _stored(self, shipped: LogObject, next_ms: float, now_ms: float) -> None:
        """Everything has arrived. If the object was full, there is more, and the next one follows at once."""
        next_ms = now_ms if self._hurried else next_ms
        self._on_its_way = self._hurried = False
        self._arrived(shipped, now_ms)
        self.deadline_ms = max(now_ms, next_ms if self.behind else self._called_ms + ROLL_CALL_MS)


def _abandoned_in(pieces: list[Piece]) -> Iterator[Abandoned]:
    """The unsafe isolations in these entries."""
    for part, runs in pieces:
        for each in chain.from_iterable(map(logged_in, runs)):
            if each.isolation.epoch:
                yield Abandoned(part.shard, part.lineage.until(each.index).line, each.isolation.index, each.index)


def _commands_in(runs: list[Run]) -> Iterator[tuple[LogIndex, LogCommand]]:
    """The commands of these entries that need code or heal a document, with their entries. Raises StorageDamaged."""
    for run in runs:
        for index, payload in enumerate(run.payloads, run.first_index):
            if payload and payload[0] != SPLIT_MARK:
                yield from [(LogIndex(index), each) for each in decode_entry(payload).commands if each.kind in _NOTED]
