"""Stores the retired copies of a node: in place under their shard's keys, or aside under storage IDs of their own.

A node stores one log per shard ID. Before a new replica can take the keys of a retired copy, the copy is therefore moved to a
free storage ID, one slice per turn. A single batch then erases the original and records the new place. Moving it back, for a
recovery, works the same way. If the node restarts during a move, the move starts again.

A replica can also be duplicated, and keeps its data then. A running one is suspended meanwhile.

Invariant: the records on disk always refer to one complete instance of each retired copy.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, ShardId, Term
from cluster.node.core.context import CoreContext
from cluster.node.core.node_metadata import Phase, RelocatedCopyRecord, ReplicaRecord
from cluster.node.core.replicas.labels import within
from cluster.node.core.replicas.registry import ReplicaRegistry, retired_record
from cluster.raft.events import Committed
from cluster.shard.faults.salvage import ReadSalvage, Salvage, Unsalvageable
from cluster.shard.files.state import Files
from cluster.shard.messages.copies import Label
from cluster.shard.persistence.snapshot import erase_stored
from cluster.shard.purging import Scrub
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.shard_copy import mark_damaged

CopyShard = Callable[[ShardId, ShardId], Iterator[Batch]]


@dataclass(slots=True)
class _Move:
    """A copy in progress between a shard's own keys and the storage ID `place`.

    keeps_original: whether the data is duplicated instead of moved.
    fault: why no recovery may continue from the duplicate of a running replica, or an empty string.
    slices: the remaining slices; None before the first.
    """

    place: ShardId
    keeps_original: bool = False
    fault: str = ""
    slices: Iterator[Batch] | None = None


class CopyRelocator:
    """A background task that moves the data of a node's retired copies to separate storage keys and back.

    It must run first in each turn, because its reads would miss any writes that other components had already added to the
    turn's batch.

    scrub: set by a node whose storage engine needs compaction to remove deleted data from the disk.
    """

    def __init__(
        self, context: CoreContext, files: Files, held: ReplicaRegistry, copy: CopyShard, read_salvage: ReadSalvage
    ) -> None:
        self._files = files
        self._schedule = context.schedule
        self._turn = context.turn
        self._held = held
        self._copy = copy
        self._read_salvage = read_salvage
        self._moving = {
            each.shard: _Move(storage_id) for storage_id, each in held.aside.items() if each.phase is not Phase.ASIDE
        }
        self._salvages: dict[ShardId, Salvage | Unsalvageable] = {}
        self.scrub: Scrub = lambda family, start, end: None
        self.busy = bool(self._moving)
        self.deadline_ms = math.inf

    # -- the inventory -----------------------------------------------------------------------------------------------

    def retired_copies(self) -> list[tuple[ShardId, ReplicaRecord]]:
        """Return the storage ID and the record of each retired copy, except those that a recovery is moving back."""
        found = dict(self._held.reserves)
        found |= {storage_id: each.reserve for storage_id, each in self._held.aside.items() if each.phase is Phase.ASIDE}
        for shard, move in self._moving.items():  # a lost replica is retired by being moved
            if shard in self._held.lost and not (move.keeps_original or self.is_returning(shard) or self._is_outdated(shard)):
                found[shard] = self._held.aside[move.place].reserve
        return sorted(found.items())

    def storage_ids_of(self, shard: ShardId) -> list[ShardId]:
        """Return the storage IDs of the complete copies of a shard that are aside."""
        return [
            storage_id
            for storage_id in self._held.storage_ids.get(shard, ())
            if self._held.aside[storage_id].phase is not Phase.LEAVING
        ]

    def storage_id_with(self, label: Label) -> ShardId | None:
        """Return the storage ID of a retired copy that has this label, or a wider one."""
        for storage_id, record in self.retired_copies():
            if label in (*(record.labels or ()), *within(record.labels or (), label.start, label.end)):
                return storage_id
        return None

    def has_copy(self, replica: ShardReplica, labels: Sequence[Label]) -> bool:
        """Whether a duplicate of a running replica has the entries of these labels."""
        records = [self._held.aside[storage_id].reserve for storage_id in self.storage_ids_of(replica.id)]
        own = [label for each in records if each.lost == replica.replica for label in each.labels or ()]
        return all(any(_includes(each, label) for each in own) for label in labels)

    def salvage(self, storage_id: ShardId) -> Salvage | Unsalvageable:
        """Return the recoverable state of a copy that is aside. Move it back before writing that state."""
        if storage_id not in self._salvages:
            self._salvages[storage_id] = self._read_salvage(storage_id, self._held.aside[storage_id].reserve.first)
        return self._salvages[storage_id]

    def found_unreadable(self, storage_id: ShardId, why: str) -> None:
        """Mark a copy that is aside as corrupt, so that no recovery continues from it."""
        if isinstance(known := self.salvage(storage_id), Salvage):
            self._salvages[storage_id] = known.as_corrupt(why)

    def update(self, storage_id: ShardId, record: ReplicaRecord) -> None:
        """Replace the record of a copy in `retired_copies`."""
        move = self._moving.get(storage_id)
        if storage_id in self._held.reserves:
            self._held.save(record)
        if (aside := self._held.aside.get(storage_id if move is None else move.place)) is not None:
            self._held.save_aside(replace(aside, reserve=record))

    def destroy(self, storage_id: ShardId) -> None:
        """Erase a copy in `retired_copies`, and remove its bytes from the disk. Only `Custody._collect` may call this."""
        if storage_id in self._held.aside:
            self._erase(storage_id)
        else:
            self.cancel(storage_id)
            self._erase_original(storage_id)
        for family, prefix in keys.shard_prefixes(storage_id):  # it may have documents that were erased since
            self.scrub(family, prefix, keys.after_prefix(prefix))

    # -- moves -------------------------------------------------------------------------------------------------------

    def set_aside(self, record: ReplicaRecord, *, keeps_original: bool = False) -> None:
        """Start to move or duplicate a stopped replica, as this retired copy. It stays usable in place meanwhile."""
        if record.shard.shard not in self._moving:
            self._begin(record, keeps_original=keeps_original)

    def duplicate_stopped(self, record: ReplicaRecord, labels: tuple[Label, ...], why: str) -> None:
        """Start to duplicate a stopped replica as a retired copy with these labels, unless such a copy is aside.

        The replica's ID does not identify its data: the record of a loss keeps the ID after the data has been set aside.
        """
        aside = [self._held.aside[storage_id].reserve for storage_id in self.storage_ids_of(record.shard.shard)]
        if not any(each.lost == record.lost and _have_same_entries(each.labels or (), labels) for each in aside):
            self.set_aside(replace(retired_record(record, None, Term(0), why), labels=labels), keeps_original=True)

    def copy_aside(self, replica: ShardReplica, labels: tuple[Label, ...], why: str) -> None:
        """Suspend a running replica, and start to duplicate it as a retired copy with these labels.

        The replica's own record and data do not change, so a restart discards the partial copy and opens the replica.
        """
        shard = replica.id
        raft = replica.raft
        record = replace(retired_record(self._held.records[shard], replica, raft.term, why), labels=labels)
        self.cancel(shard)
        replica.checkpoint(self._turn)
        self._held.stop(shard)
        self._held.open_again(shard)
        self._held.suspended.add(shard)
        self._held.committed[shard] = Committed(raft.commit_index, raft.term_of(raft.commit_index))
        self._begin(record, keeps_original=True, fault=replica.health.damaged or replica.health.diverged)

    def put_back(self, storage_id: ShardId) -> None:
        """Start to move a copy back to the keys of its shard, which must hold no replica."""
        aside = self._held.aside[storage_id]
        self._held.erase(aside.shard)  # a split that has staged its documents there would create the shard during the move
        self._held.save_aside(replace(aside, phase=Phase.RETURNING))
        self._moving[aside.shard] = _Move(storage_id)
        self._schedule.tasks_due = self.busy = True

    def cancel(self, shard: ShardId) -> None:
        """Abandon the unfinished copy of a shard's data, if there is one. The original is untouched."""
        if shard in self._moving and not self.is_returning(shard):
            self._erase(self._moving.pop(shard).place)
            self._held.suspended.discard(shard)

    def is_moving(self, shard: ShardId) -> bool:
        """Whether a copy in either direction is in progress."""
        return shard in self._moving

    def is_returning(self, shard: ShardId) -> bool:
        """Whether a copy is being moved back to the shard's keys, in which case no replica may be created."""
        return shard in self._moving and self._held.aside[self._moving[shard].place].phase is Phase.RETURNING

    @property
    def lacks_room(self) -> bool:
        """Whether the disk is full, which pauses all copies."""
        return bool(self._files.no_room)

    def tick(self, now_ms: float) -> None:
        """Copy one slice, unless the disk is full."""
        for shard in [shard for shard in self._moving if self._is_outdated(shard)]:
            self.cancel(shard)
        self.busy = bool(self._moving) and not self._files.no_room
        if self.busy:
            shard = next(filter(self.is_returning, self._moving), next(iter(self._moving)))  # an operator is waiting for these
            try:
                self._step(shard)
            except StorageDamaged as error:  # what is readable stays aside, and no recovery continues from it
                storage_id = self._moving[shard].place
                returns = self.is_returning(shard)
                self._rest(shard)
                if returns:  # otherwise the copy has been marked as damaged
                    self.found_unreadable(storage_id, error.message)

    def _is_outdated(self, shard: ShardId) -> bool:
        """Whether the original was revived, or has restarted with its node, during the copy."""
        aside = self._held.aside[self._moving[shard].place]
        record = self._held.records[shard]
        is_stopped = shard in self._held.suspended or (not record.replica and record.lost == aside.reserve.lost)
        return aside.phase is Phase.LEAVING and not is_stopped

    def _begin(self, record: ReplicaRecord, *, keeps_original: bool, fault: str = "") -> None:
        shard = record.shard.shard
        storage_id = keys.free_aside(shard, self._held.aside)
        self._held.save_aside(RelocatedCopyRecord(record, Phase.LEAVING, storage_id))
        self._moving[shard] = _Move(storage_id, keeps_original, fault)
        self._schedule.tasks_due = self.busy = True

    def _step(self, shard: ShardId) -> None:
        if not self._held.is_written(shard):
            return

        move = self._moving[shard]
        returns = self.is_returning(shard)
        source, target = (move.place, shard) if returns else (shard, move.place)
        if move.slices is None:
            erase_stored(target, self._turn.batch)  # the remains of an interrupted attempt
            move.slices = self._copy(source, target)

        if (batch := next(move.slices, None)) is not None:
            self._turn.batch.extend(batch)
        elif returns:
            now = self._held.records[shard]
            self._held.save(replace(self._held.aside[move.place].reserve, highest=now.highest, term=now.term))
            self._held.erased_at.pop(shard, None)
            self._erase(self._moving.pop(shard).place)
        else:
            self._rest(shard)

    def _rest(self, shard: ShardId) -> None:
        """End a move, so that the retired copy is the data that is aside."""
        move = self._moving.pop(shard)
        self._held.suspended.discard(shard)
        if not move.keeps_original:
            self._erase_original(shard)
        if move.fault:
            self._turn.batch.extend(mark_damaged(move.place, move.fault))
        self._held.save_aside(replace(self._held.aside[move.place], phase=Phase.ASIDE))

    def _erase_original(self, shard: ShardId) -> None:
        """Erase the data under a shard's own keys. The loss of a log stays recorded, so that its replacement goes on."""
        self._held.erase(shard)
        if shard not in self._held.lost:
            self._held.forget_replica(shard)

    def _erase(self, storage_id: ShardId) -> None:
        erase_stored(storage_id, self._turn.batch)
        self._held.drop_aside(storage_id)
        self._salvages.pop(storage_id, None)


def _have_same_entries(own: Sequence[Label], other: Sequence[Label]) -> bool:
    """Whether the labels of two copies are equal, except for how far each copy has replayed its log."""

    def before_replay(labels: Sequence[Label]) -> list[Label]:
        return [replace(each, history_through=LogIndex(0)) for each in labels]

    return before_replay(own) == before_replay(other)


def _includes(own: Label, other: Label) -> bool:
    """Whether one label of a replica has all hashes and entries of another label of the same replica."""
    has_range = own.start <= other.start and other.end <= own.end
    is_current = (own.line, own.index) >= (other.line, other.index) and other.term in (0, own.term)
    return has_range and is_current
