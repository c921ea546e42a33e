"""Describes this node's replicas to a recovery, and rejects a plan that would give up more data than it declares.

A replica counts even if it is not running or has no configuration. So do the retired copies that are set aside. The
shard itself can continue only from the best one: the newest of those that are not corrupt.

Invariant: a recovery proceeds only if no local replica has entries or command history that its range's source lacks, unless
the plan lists the replica as forfeited. This check is independent of the planner's logic.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from cluster.errors import NoReplica, StaleConfiguration, StorageDamaged
from cluster.ids import SYSTEM_SHARD, DocumentId, LogIndex, ShardId, Term
from cluster.node.core.context import CoreContext
from cluster.node.core.divergence.reports import DivergenceReports
from cluster.node.core.node_metadata import ReplicaRecord
from cluster.node.core.replicas.lost_logs import LostLogs
from cluster.node.core.replicas.pending_splits import READ_BYTES, logged_split, unapplied_splits
from cluster.node.core.replicas.registry import ReplicaRegistry, halted_at
from cluster.node.core.replicas.retired_store import CopyRelocator
from cluster.raft.configuration import highest_of, members_of
from cluster.raft.messages import Configuration
from cluster.shard.faults.salvage import Salvage, Unsalvageable
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import key_hash
from cluster.shard.map.map import Shard
from cluster.shard.model.document import decode_head
from cluster.shard.recovery.surveys import (
    NO_GAP,
    Continuation,
    Continuations,
    DocumentEntry,
    Extent,
    StoredCopy,
    SurvivingReplica,
)
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.refused_heals import RefusedHeal

ReadRecord = Callable[[DocumentId], bytes | None]


class Survivors:
    """The inventory of one node's replicas and retired copies, from which a quorum recovery chooses its sources."""

    def __init__(
        self,
        context: CoreContext,
        held: ReplicaRegistry,
        lost_logs: LostLogs,
        aside: CopyRelocator,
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

    def survey(self) -> tuple[SurvivingReplica, ...]:
        """Describe the best copy of each shard on this node, including the details that only the planner needs."""
        refused = self._readable_refusals()
        return tuple([each for shard in sorted(self._held.records) for each in self._copies(shard, refused)[:1]])

    def other_copies(self) -> tuple[SurvivingReplica, ...]:
        """Describe the copies that `survey` leaves out."""
        refused = self._readable_refusals()
        return tuple([each for shard in sorted(self._held.storage_ids) for each in self._copies(shard, refused)[1:]])

    def copies(self, shard: ShardId) -> list[SurvivingReplica]:
        """Describe this node's copies of one shard, best first. Raises StaleConfiguration while one is about to be opened."""
        return self._copies(shard, [])

    def salvages(self) -> dict[ShardId, Salvage]:
        """Return the best stopped copy of each shard, if it can be revived. A running replica may be better."""
        best = {shard: self._salvage(shard, self._stopped_storage_id(shard)) for shard in self._held.records}
        return {shard: each for shard, each in best.items() if isinstance(each, Salvage)}

    def _stopped_storage_id(self, shard: ShardId) -> ShardId:
        """Return the storage ID of the best copy of a shard that is not running."""
        ranked = self._rank_copies(shard) if shard in self._held.storage_ids else []
        storage_ids = [storage_id for storage_id, _ in ranked if storage_id != shard or shard not in self._replicas]
        return storage_ids[0] if storage_ids else shard

    def _salvage(self, shard: ShardId, storage_id: ShardId) -> Salvage | Unsalvageable | None:
        return self._lost_logs.salvage(shard) if storage_id == shard else self._aside.salvage(storage_id)

    def _readable_refusals(self) -> list[RefusedHeal]:
        with suppress(StorageDamaged):  # a corrupt note must not exclude the last copy from a recovery
            return self._refused_heals()
        return []

    def check_covered(self, continuations: Sequence[Continuation]) -> None:
        """Raise StaleConfiguration if any copy on this node has more of a range than the source that continues it."""
        sources = Continuations(continuations)
        for shard, record in self._held.records.items():
            if not sources.concern(shard, record.shard.start, self._widest_end(record)):
                continue
            for replica in self.copies(shard):
                copy = StoredCopy(self._node, record.shard.start, replica)
                for each in sources.losing(copy):
                    what = "entries" if copy.exceeds(each) else "history rows"
                    has = f"{self._node} has {what} of shard {shard} up to {replica.extent.index}"
                    keeps = f"the plan would abandon them and continue shard {each.shard} from entry {each.extent.index}"
                    raise StaleConfiguration(f"{has}: {keeps}", index=replica.extent.index)

    def _widest_end(self, record: ReplicaRecord) -> int:
        storage_ids = self._held.storage_ids.get(record.shard.shard, ())
        return max([record.shard.end, *[self._held.aside[storage_id].reserve.shard.end for storage_id in storage_ids]])

    def read_stopped(self, shard: ShardId, extent: Extent, after: bytes) -> tuple[Salvage, list[tuple[bytes, bytes]]]:
        """Return the stopped copy of a shard that ends at `extent`, and its next records after the name `after`.

        Raises StaleConfiguration if that copy is gone or turns out to be corrupt.
        """
        found = [
            (each.end, storage_id) for storage_id, each in self._rank_copies(shard) if each.stopped and each.extent == extent
        ]
        intact = [pair for pair in found if isinstance(self._salvage(shard, pair[1]), Salvage)]
        if not found:
            raise StaleConfiguration(f"{self._node} no longer has a retired copy of shard {shard} up to entry {extent.index}")
        try:
            return self._read_salvage(shard, max(intact or found)[1], after)
        except (NoReplica, StorageDamaged) as error:
            raise StaleConfiguration(error.message) from error

    def verify(self, shard: ShardId, after: bytes, now_ms: float) -> bytes:
        """Read a replica's next checkpoints after the name `after`, and return the last name, or b"" at the end.

        The first call also reads the entries that the replica has not applied yet. Raises NoReplica, or StorageDamaged, in
        which case later surveys report the corruption.
        """
        replica = self._replicas.get(shard)
        if (storage_id := self.preferred_storage_id(shard)) is not None or replica is None:
            _, pieces = self._read_salvage(shard, storage_id or shard, after)
            return pieces[-1][0] if pieces else b""

        try:
            if not after:
                _read_unapplied(replica)
        except StorageDamaged as error:
            replica.note_health(HealthEvent.LOG_LOST, error.message)
            self._replica_changed(replica, now_ms)
            raise

        try:
            return _read_records(replica.cache.records, after)
        except StorageDamaged as error:
            replica.found_unreadable(error.message, self._turn)
            self._replica_changed(replica, now_ms)
            raise

    def _read_salvage(self, shard: ShardId, storage_id: ShardId, after: bytes) -> tuple[Salvage, list[tuple[bytes, bytes]]]:
        """Return a stopped copy and its next records. Its entries were already read. Raises NoReplica and StorageDamaged."""
        salvage = self._salvage(shard, storage_id)
        if not isinstance(salvage, Salvage):
            raise NoReplica(f"node {self._node} has no usable replica of shard {shard}")
        try:
            return salvage, salvage.records.scan_all(salvage.records.generation, after, READ_BYTES)
        except StorageDamaged as error:
            if storage_id != shard:
                self._aside.found_unreadable(storage_id, error.message)
            else:
                self._lost_logs.found_unreadable(shard, salvage, error.message)
            raise

    def preferred_storage_id(self, shard: ShardId) -> ShardId | None:
        """Return the storage ID of this node's best copy of a shard, if that copy is aside. Raises what `_in_place` raises."""
        ranked = self._rank_copies(shard) if shard in self._held.storage_ids else []
        return ranked[0][0] if ranked and ranked[0][0] != shard else None

    def _copies(self, shard: ShardId, refused: list[RefusedHeal]) -> list[SurvivingReplica]:
        """Return this node's copies of a shard, best first. Raises StaleConfiguration while one is about to be opened."""
        return [self._add_details(each, storage_id, refused) for storage_id, each in self._rank_copies(shard)]

    def _rank_copies(self, shard: ShardId) -> list[tuple[ShardId, SurvivingReplica]]:
        """Return this node's copies of a shard with their storage IDs, best first. A tie goes to the copy in place."""
        aside = [
            (at, _describe_salvage(self._held.aside[at].reserve, self._aside.salvage(at)))
            for at in self._aside.storage_ids_of(shard)
        ]
        in_place = self._in_place(shard)
        found = ([] if in_place is None else [(shard, in_place)]) + [pair for pair in aside if pair[1].extent.index]
        return sorted(found, key=lambda pair: () if pair[1].is_corrupt else pair[1].newness, reverse=True)

    def _in_place(self, shard: ShardId) -> SurvivingReplica | None:
        record = self._held.records.get(shard)
        replica = self._replicas.get(shard)
        if record is None:
            return None

        if replica is not None:
            configuration = replica.raft.configuration
            is_detached = not configuration.voters or (bool(record.lost) and replica.replica not in members_of(configuration))
            survivor = dataclasses.replace(surviving(replica), detached=is_detached)
            if survivor.history_gap == (0, replica.shard.configured) and self._inherits_history(replica):
                survivor = dataclasses.replace(survivor, history_gap=NO_GAP)
        elif record.replica:
            raise StaleConfiguration(f"{self._node} has not opened its replica of shard {shard} yet")
        elif (salvage := self._lost_logs.salvage(shard)) is not None:
            survivor = _describe_salvage(record, salvage)
        else:
            return None
        return survivor if survivor.extent.index or not survivor.detached else None

    def _inherits_history(self, child: ShardReplica) -> bool:
        """Whether a local parent is handing over this child's history, and is an only voter, so that no recovery removes it."""
        return any(
            each.serves and not (leaving.damaged or each.health.damaged)
            for each in self._held.parents_of(child.id)
            if (leaving := each.stored.leaving) is not None and each.raft.configuration.voters == (each.replica,)
        )

    def _add_details(self, found: SurvivingReplica, storage_id: ShardId, refused: list[RefusedHeal]) -> SurvivingReplica:
        replica = self._replicas.get(found.shard)
        if replica is not None and storage_id == found.shard:
            outvoted = (
                *self._find_outvoted(replica.shard, replica.cache.read_checkpoint, refused),
                *_overruled_commands(replica),
            )
            return dataclasses.replace(found, splits=tuple(unapplied_splits(replica)), outvoted=outvoted)

        salvage = self._salvage(found.shard, storage_id)
        if not isinstance(salvage, Salvage):
            return found

        record = self._held.records[storage_id] if storage_id == found.shard else self._held.aside[storage_id].reserve
        shard = record.shard
        read = partial(salvage.records.get, salvage.records.generation)
        lineage = salvage.configuration.lineage
        splits = tuple([logged_split(entry, index, lineage) for entry, index in salvage.splits if entry.split.at > shard.start])
        return dataclasses.replace(found, splits=splits, outvoted=tuple(self._find_outvoted(shard, read, refused)))

    def _find_outvoted(self, shard: Shard, read: ReadRecord, refused: list[RefusedHeal]) -> Iterator[DocumentEntry]:
        """Yield the documents on which this replica was outvoted and not repaired, even if a split has moved them."""
        for each in self._reports.open.values():
            document = DocumentId(*each.name)
            is_here = each.shard == shard.shard or (each.shard != SYSTEM_SHARD and _owns(shard, document))
            if each.right and self._node in each.wrong and is_here and not _has_reached(read, document, each.epoch + 1):
                yield DocumentEntry(str(document), LogIndex(each.log_index))

        if shard.shard == SYSTEM_SHARD:
            return
        for heal in refused:
            if _owns(shard, heal.document) and not _has_reached(read, heal.document, heal.epoch):
                yield DocumentEntry(str(heal.document), heal.entry)


def surviving(replica: ShardReplica) -> SurvivingReplica:
    """Describe a running replica, so that the planner can choose the newest survivor."""
    raft = replica.raft
    health = replica.health
    now = raft.configuration
    is_sound = not (health.damaged or health.diverged)
    halted = halted_at(replica)
    lacking = replica.stored.lacking
    return dataclasses.replace(
        _describe_configuration(replica.id, now, raft.term, raft.term_of(raft.last_index), raft.last_index),
        commit_index=raft.commit_index,
        unwell="" if health.may_lead else health.cause,
        end=replica.cache.interval[1],
        silent=not health.may_vote,
        halted_at=halted,
        electing=now.voters == (replica.replica,) and not now.outgoing and health.may_lead and not replica.leads,
        applied=max(replica.applied, raft.snapshot.index),
        saved=max(replica.cache.written_through, replica.stored.newest_entry if replica.stored.ahead_of_log else LogIndex(0)),
        needs_restart=is_sound and not (health.may_lead or halted),
        history_gap=NO_GAP if lacking is None else (lacking.first, lacking.last),
    )


def _describe_salvage(record: ReplicaRecord, salvage: Salvage | Unsalvageable) -> SurvivingReplica:
    """Describe a replica whose log is lost, or a retired copy, as it would be after a recovery revives it."""
    shard = record.shard
    if isinstance(salvage, Salvage):
        term = max(salvage.term, record.term)  # a retired copy's term reveals the recovery that removed it
        found = _describe_configuration(shard.shard, salvage.configuration, term, salvage.last_term, salvage.last_index)
        found = dataclasses.replace(
            found, commit_index=salvage.applied, applied=salvage.applied, damaged_through=salvage.damaged_through
        )
        found = dataclasses.replace(found, history_gap=salvage.history_gap)
        if record.reserve and record.halted_at:
            found = dataclasses.replace(found, unwell=f"it has halted at entry {record.halted_at}", halted_at=record.halted_at)
    else:
        found = _describe_configuration(shard.shard, Configuration(()), record.term, Term(0), LogIndex(0))
        found = dataclasses.replace(found, unwell=salvage.why, timeline=salvage.timeline, log_unreadable=salvage.log_unreadable)
    return dataclasses.replace(found, end=shard.end, saved=salvage.saved, detached=True, stopped=True, reserve=record.reserve)


def _describe_configuration(
    shard: ShardId, now: Configuration, term: Term, last_term: Term, last_index: LogIndex
) -> SurvivingReplica:
    nodes = dict(now.places)
    voters, outgoing = (tuple([nodes[voter] for voter in half]) for half in (now.voters, now.outgoing))
    highest = highest_of(now)
    lineage = now.lineage
    found = SurvivingReplica(shard, term, last_term, last_index, LogIndex(0), voters, outgoing, highest, "", lineage.fork, 0)
    return dataclasses.replace(found, timeline=lineage.timeline, loaded=now.loaded)


def _owns(shard: Shard, document: DocumentId) -> bool:
    return shard.start <= key_hash(*document) < shard.end


def _has_reached(read: ReadRecord, document: DocumentId, epoch: int) -> bool:
    """Whether a document has reached `epoch`. An outvoted replica leaves its epoch only by adopting the majority's state."""
    with suppress(StorageDamaged):
        stored = read(document)
        return stored is not None and decode_head(stored).epoch >= epoch
    return False


def _overruled_commands(replica: ShardReplica) -> Iterator[DocumentEntry]:
    """Yield the commands that a replica has run even though its log has a locally uncommitted isolation of them."""
    for each in replica.isolations.logged:
        isolation = each.isolation
        name = (each.isolation.space, each.isolation.key)
        has_passed = isolation.index <= replica.applied and name not in replica.cache.unready.parked
        if isolation.epoch and has_passed and each.index > replica.raft.commit_index:
            yield DocumentEntry(str(DocumentId(*name)), isolation.index)


def _read_records(records: CheckpointStore, after: bytes) -> bytes:
    """Read the next checkpoints and return the last name, or b"" at the end. Raises StorageDamaged."""
    pieces = records.scan_all(records.generation, after, READ_BYTES)
    return pieces[-1][0] if pieces else b""


def _read_unapplied(replica: ShardReplica) -> None:
    """Read the entries that the replica still needs, skipping those that all checkpoints include. Raises StorageDamaged."""
    raft = replica.raft
    first = max(replica.applied, raft.snapshot.index, replica.cache.written_through) + 1
    while first <= raft.last_index:
        first = raft.entries(LogIndex(first), raft.last_index, READ_BYTES)[-1].last_index + 1
