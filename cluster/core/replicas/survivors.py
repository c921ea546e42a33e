"""Describes what this node has on its disk to a recovery, and refuses a plan that would erase more than it says.

A replica counts whether or not it runs, and whether or not it knows its configuration. If a reserve is set aside for it, the
one with the newer log counts.

Invariant: a recovery goes on only if no replica here has more of a hash range than the source with which that range continues,
unless the plan names the replica as forfeited. The check does not rely on how the planner has chosen.
"""

from __future__ import annotations

import dataclasses
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from cluster.core.context import CoreContext
from cluster.core.divergence.reports import DivergenceReports
from cluster.core.node_metadata import Held
from cluster.core.replicas.aside import ReservesAside
from cluster.core.replicas.held import HeldReplicas, halted_at
from cluster.core.replicas.lost_logs import LostLogs
from cluster.errors import NoReplica, StaleConfiguration, StorageDamaged
from cluster.ids import SYSTEM_SHARD, DocumentId, LogIndex, ShardId, Term
from cluster.placement.surveys import Continuation, DocumentEntry, LoggedSplit, StrandedReserve, SurvivingReplica
from cluster.raft.configuration import highest_of, members_of
from cluster.raft.core import Raft
from cluster.raft.messages import Configuration, Run
from cluster.shard.health import HealthEvent
from cluster.shard.model.document import decode_head
from cluster.shard.model.entries import SPLIT_MARK, decode_split
from cluster.shard.replica import ShardReplica
from cluster.shard.salvage import Salvage, Unsalvageable
from cluster.shardmap.hashing import key_hash
from cluster.shardmap.map import Shard
from cluster.storage.records import RecordStore
from cluster.storage.refused_heals import RefusedHeal

READ_BYTES = 1024 * 1024
"""Entries or records that are read at a time."""
ReadRecord = Callable[[DocumentId], bytes | None]


class Survivors:
    """The replicas of one node, as a recovery sees them."""

    def __init__(
        self,
        context: CoreContext,
        held: HeldReplicas,
        lost_logs: LostLogs,
        aside: ReservesAside,
        reports: DivergenceReports,
        refused_heals: Callable[[], list[RefusedHeal]],
    ) -> None:
        self._node = context.node
        self._replicas = context.replicas
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._held = held
        self._lost_logs = lost_logs
        self._aside = aside
        self._reports = reports
        self._refused_heals = refused_heals

    def surveyed(self) -> tuple[SurvivingReplica, ...]:
        """All replicas that have something, with the details that only the planner needs."""
        refused = []
        with suppress(StorageDamaged):  # a damaged note must not keep the last copy from a recovery
            refused = self._refused_heals()
        stored = filter(None, map(self._stored, sorted(self._held.records)))
        return tuple([self._detailed(each, refused) for each in stored])

    def stranded(self) -> Iterator[StrandedReserve]:
        """The ranges that a reserve has beyond the newer replica for which it is set aside."""
        for shard, aside in sorted(self._held.aside.items()):
            salvage, shown = self._aside.salvage(shard), self._stored(shard)
            if isinstance(salvage, Salvage) and shown is not None:
                reserve = _salvaged(aside.reserve, salvage)
                if shown.end < reserve.end and reserve.extent.index:
                    yield StrandedReserve(shard, shown.end, reserve.end, reserve.line, reserve.extent.index)

    def check_covered(self, continuations: Sequence[Continuation]) -> None:
        """Raise StaleConfiguration if a replica of one of these shards has more than what is to take its place."""
        ranged = sorted([each for each in continuations if each.end], key=lambda each: each.start)
        starts, ends = [each.start for each in ranged], [each.end for each in ranged]
        for own in continuations:
            if self._node in own.forfeited or (replica := self._stored(own.shard)) is None:
                continue
            start = self._held.records[own.shard].shard.start
            overlapping = ranged[bisect_right(ends, start) : bisect_left(starts, replica.end)]
            # The log of a descendant has all that this replica had of the descendant's range.
            for each in [own, *[each for each in overlapping if each.log_start <= start]]:
                if replica.has_more_than(each.extent):
                    has = f"{self._node} has entries of shard {own.shard} up to {replica.extent.index}"
                    keeps = f"the plan would erase them, and continue shard {each.shard} from entry {each.extent.index}"
                    raise StaleConfiguration(f"{has}: {keeps}", index=replica.extent.index)

    def verify(self, shard: ShardId, after: bytes, now_ms: float) -> bytes:
        """Read a replica's next records after the name `after`. Returns the last name; b"" at the end. The first call also
        reads the entries that the replica has yet to apply.

        Raises NoReplica, or StorageDamaged: then later surveys report the damage.
        """
        replica = self._replicas.get(shard)
        if replica is None or self.prefers_aside(shard):
            return self._verify_salvage(shard, after)
        try:
            if not after:
                _read_unapplied(replica)
        except StorageDamaged as error:
            replica.health = replica.health.after(HealthEvent.LOG_LOST, error.message)
            self._replica_changed(replica, now_ms)
            raise
        try:
            return _read_records(replica.cache.records, after)
        except StorageDamaged as error:
            replica.found_unreadable(error.message, self._turn)
            self._replica_changed(replica, now_ms)
            raise

    def _verify_salvage(self, shard: ShardId, after: bytes) -> bytes:
        """A salvage has read all its entries."""
        is_aside = self.prefers_aside(shard)
        salvage = self._aside.salvage(shard) if is_aside else self._lost_logs.salvage(shard)
        if not isinstance(salvage, Salvage):
            raise NoReplica(f"node {self._node} has no usable replica of shard {shard}")
        try:
            return _read_records(salvage.records, after)
        except StorageDamaged as error:
            if is_aside:
                self._aside.found_unreadable(shard, error.message)
            else:
                self._lost_logs.found_unreadable(shard, salvage, error.message)
            raise

    def prefers_aside(self, shard: ShardId) -> bool:
        """Whether a reserve that is set aside is this node's best copy of a shard. Raises what `_stored` raises."""
        return self._better_aside(shard) is not None

    def _better_aside(self, shard: ShardId) -> SurvivingReplica | None:
        salvage = self._aside.salvage(shard)
        if not isinstance(salvage, Salvage) or not salvage.last_index:
            return None
        found, successor = _salvaged(self._held.aside[shard].reserve, salvage), self._in_place(shard)
        return found if successor is None or found.newness >= successor.newness else None

    def _stored(self, shard: ShardId) -> SurvivingReplica | None:
        """None if the disk has nothing of the shard. Raises StaleConfiguration while its replica is about to be opened."""
        return self._better_aside(shard) or self._in_place(shard)

    def _in_place(self, shard: ShardId) -> SurvivingReplica | None:
        record, replica = self._held.records.get(shard), self._replicas.get(shard)
        if record is None:
            return None
        if replica is not None:
            configuration = replica.raft.configuration
            is_detached = not configuration.voters or (bool(record.lost) and replica.replica not in members_of(configuration))
            found = dataclasses.replace(surviving(replica), detached=is_detached)
        elif record.replica:
            raise StaleConfiguration(f"{self._node} has yet to open its replica of shard {shard}")
        elif (salvage := self._lost_logs.salvage(shard)) is not None:
            found = _salvaged(record, salvage)
        else:
            return None
        return found if found.extent.index or not found.detached else None

    def _detailed(self, found: SurvivingReplica, refused: list[RefusedHeal]) -> SurvivingReplica:
        replica, is_aside = self._replicas.get(found.shard), self.prefers_aside(found.shard)
        if replica is not None and not is_aside:
            outvoted = *self._outvoted(replica.shard, replica.cache.stored, refused), *_overruled_commands(replica)
            return dataclasses.replace(found, splits=tuple(_unapplied_splits(replica)), outvoted=outvoted)
        salvage = self._aside.salvage(found.shard) if is_aside else self._lost_logs.salvage(found.shard)
        if not isinstance(salvage, Salvage):
            return found
        record = self._held.aside[found.shard].reserve if is_aside else self._held.records[found.shard]
        shard, read = record.shard, partial(salvage.records.get, salvage.records.generation)
        splits = tuple([LoggedSplit(at, index) for at, index in salvage.splits if at > shard.start])
        return dataclasses.replace(found, splits=splits, outvoted=tuple(self._outvoted(shard, read, refused)))

    def _outvoted(self, shard: Shard, read: ReadRecord, refused: list[RefusedHeal]) -> Iterator[DocumentEntry]:
        """A split may have moved a document since its report."""
        for each in self._reports.open.values():
            document = DocumentId(*each.name)
            is_here = each.shard == shard.shard or (each.shard != SYSTEM_SHARD and _owns(shard, document))
            if each.right and self._node in each.wrong and is_here and not _has_reached(read, document, each.epoch + 1):
                yield DocumentEntry(str(document), LogIndex(each.log_index))
        for heal in refused if shard.shard != SYSTEM_SHARD else ():
            if _owns(shard, heal.document) and not _has_reached(read, heal.document, heal.epoch):
                yield DocumentEntry(str(heal.document), heal.entry)


def surviving(replica: ShardReplica) -> SurvivingReplica:
    """Describe a replica that runs, so that the plan can choose the newest of those that survived."""
    raft, health = replica.raft, replica.health
    now, is_sound = raft.configuration, not (health.damaged or health.diverged)
    halted = halted_at(replica)
    return dataclasses.replace(
        _configured(replica.id, now, raft.term, raft.term_of(raft.last_index), raft.last_index),
        commit_index=raft.commit_index,
        unwell="" if health.may_lead else health.cause,
        end=replica.cache.interval[1],
        silent=not health.may_vote,
        halted_at=halted,
        electing=now.voters == (replica.replica,) and not now.outgoing and health.may_lead and not replica.leads,
        applied=max(replica.applied, raft.snapshot.index),
        saved=max(replica.cache.written_through, replica.stored.newest_entry if replica.stored.ahead_of_log else LogIndex(0)),
        needs_restart=is_sound and not (health.may_lead or halted),
    )


def _salvaged(record: Held, salvage: Salvage | Unsalvageable) -> SurvivingReplica:
    """Describe a replica whose log is lost, or a reserve, as it is once a recovery has revived it."""
    shard = record.shard
    if isinstance(salvage, Salvage):
        term = max(salvage.term, record.term)  # that of a reserve shows the recovery that removed it
        found = _configured(shard.shard, salvage.configuration, term, salvage.last_term, salvage.last_index)
        found = dataclasses.replace(
            found, commit_index=salvage.applied, applied=salvage.applied, damaged_through=salvage.damaged_through
        )
        if record.reserve and record.halted_at:
            found = dataclasses.replace(found, unwell=f"it has halted at entry {record.halted_at}", halted_at=record.halted_at)
    else:
        found = _configured(shard.shard, Configuration(()), record.term, Term(0), LogIndex(0))
        found = dataclasses.replace(found, unwell=salvage.why, line=salvage.line)
    return dataclasses.replace(found, end=shard.end, saved=salvage.saved, detached=True)


def _configured(shard: ShardId, now: Configuration, term: Term, last_term: Term, last_index: LogIndex) -> SurvivingReplica:
    nodes = dict(now.places)
    voters, outgoing = (tuple([nodes[voter] for voter in half]) for half in (now.voters, now.outgoing))
    highest, lineage = highest_of(now), now.lineage
    found = SurvivingReplica(shard, term, last_term, last_index, LogIndex(0), voters, outgoing, highest, "", lineage.fork, 0)
    return dataclasses.replace(found, line=lineage.line, loaded=now.loaded)


def _owns(shard: Shard, document: DocumentId) -> bool:
    return shard.start <= key_hash(*document) < shard.end


def _has_reached(read: ReadRecord, document: DocumentId, epoch: int) -> bool:
    """Whether a document is in this epoch or a later one. An outvoted replica leaves its own only with the majority's state."""
    with suppress(StorageDamaged):
        stored = read(document)
        return stored is not None and decode_head(stored).epoch >= epoch
    return False


def _overruled_commands(replica: ShardReplica) -> Iterator[DocumentEntry]:
    """The commands that a replica has run, although its log has an isolation of them that is not committed here."""
    for each in replica.isolations.logged:
        isolation, name = each.isolation, (each.isolation.space, each.isolation.key)
        has_passed = isolation.index <= replica.applied and name not in replica.cache.parked
        if isolation.epoch and has_passed and each.index > replica.raft.commit_index:
            yield DocumentEntry(str(DocumentId(*name)), isolation.index)


def _unapplied_splits(replica: ShardReplica) -> Iterator[LoggedSplit]:
    """See `SurvivingReplica.splits`. The plan must know them all, however long the log is."""
    for run in _readable(replica.raft, LogIndex(max(replica.applied, replica.raft.snapshot.index) + 1)):
        for index, payload in enumerate(run.payloads, run.first_index):
            if payload and payload[0] == SPLIT_MARK and (at := decode_split(payload).split.at) > replica.cache.interval[0]:
                yield LoggedSplit(at, LogIndex(index))


def _read_records(records: RecordStore, after: bytes) -> bytes:
    """Returns the last name of the next records; b"" at the end. Raises StorageDamaged."""
    pieces = records.scan_all(records.generation, after, READ_BYTES)
    return pieces[-1][0] if pieces else b""


def _read_unapplied(replica: ShardReplica) -> None:
    """Raises StorageDamaged. The replica does not need the entries that all its records contain."""
    raft = replica.raft
    first = max(replica.applied, raft.snapshot.index, replica.cache.written_through) + 1
    while first <= raft.last_index:
        first = raft.entries(LogIndex(first), raft.last_index, READ_BYTES)[-1].last_index + 1


def _readable(raft: Raft, first: LogIndex) -> Iterator[Run]:
    """The entries from `first` on, without the damaged ones. A replica never applies those."""
    is_damaged = False
    while first <= raft.last_index:
        try:
            runs = raft.entries(first, first if is_damaged else raft.last_index, READ_BYTES)
        except StorageDamaged:
            first, is_damaged = LogIndex(first + 1) if is_damaged else first, True
        else:
            yield from runs
            first = LogIndex(runs[-1].last_index + 1)
