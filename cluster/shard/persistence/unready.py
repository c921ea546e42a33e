"""The documents of a shard that are not ready for ordinary use, and the transitions into and out of those states.

State    Meaning                                Begins with   Ends with
busy     a command or a read of it is paused    `pause`       `end_run`
loading  its checkpoint is being decoded        `begin_load`  `finish_load` or `drop_load`
parked   one of its commands was interrupted    `park`        `unpark`
held     it is parked, or replicas compare it   `hold`        `release`

Busy and parked documents also leave the cache and return to it, so their transitions are called through `DocumentCache`.

Invariants
- A document is in at most one of `busy`, `loads` and `parked`. It is then not in the cache, so no pass can save or evict it.
- Every parked document is held.
- Whatever replaces a document's checkpoint, or takes the document from the cache's care, first drops its load.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

from cluster.documents.fibers import FIBERS
from cluster.documents.runtime import Program
from cluster.errors import StorageDamaged
from cluster.errors.not_ready import DocumentBusy, DocumentLoading
from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import DocumentId, LogIndex, Name, ReplicaId
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.parked import ParkedState
from cluster.shard.persistence.budget import CacheBudget
from cluster.shard.persistence.doubts import NO_DOUBTS, Doubts
from cluster.shard.persistence.loads import MEMORY_PER_BYTE, Load
from cluster.shard.scheduling.busy import BusyState
from cluster.shard.scheduling.read_scheduler import ReadScheduler
from cluster.shard.scheduling.scheduler import BUSY_MAX
from cluster.shard.storage.keys import INDEX_MAX


class UnreadyDocuments:
    """The busy, loading, parked and held documents of one cache. Only this class writes its fields.

    busy: see `cluster.shard.preemption`.
    loads: see `cluster.shard.persistence.loads`.
    parked: see `cluster.shard.faults.parking`.
    held: the documents that are parked or are being compared between replicas. The leader rejects operations on them.
    doubts: the comparisons that are undecided.
    """

    __slots__ = ("_budget", "_reads", "busy", "doubts", "held", "loads", "parked")

    def __init__(self, budget: CacheBudget, reads: ReadScheduler) -> None:
        self._budget = budget
        self._reads = reads
        self.busy: dict[Name, BusyState] = NO_ENTRIES
        self.loads: dict[Name, Load] = NO_ENTRIES
        self.parked: dict[Name, ParkedState] = NO_ENTRIES
        self.held: dict[Name, None] = NO_ENTRIES
        self.doubts = NO_DOUBTS

    # -- all states --------------------------------------------------------------------------------------------------

    @property
    def has_lagging(self) -> bool:
        """Whether any document is parked or busy."""
        return bool(self.parked or self.busy)

    def oldest_lacked(self, space: str | None = None) -> LogIndex:
        """Return the first entry that some parked or busy document has not applied, or INDEX_MAX if there is none.

        space: if given, only its documents count.
        """
        parked = [each.next_index for each in self.parked.values() if space in (None, each.id.space)]
        busy = [each.lacked for each in self.busy.values() if space in (None, each.id.space)]
        return min([*parked, *busy], default=LogIndex(INDEX_MAX))

    @property
    def oldest_missed(self) -> LogIndex:
        """The oldest entry that the stored checkpoint of some parked or busy document is missing, or INDEX_MAX."""
        return min([self.oldest_lacked(), *[busy.first_unsaved for busy in self.busy.values()]])

    def is_occupied(self, name: Name) -> bool:
        """Whether maintenance must leave a document alone for the time being, because it is held or busy."""
        return name in self.held or name in self.busy

    def check_loadable(self, name: Name, *, waits: bool) -> None:
        """Raise the reason why a document cannot be taken from its checkpoint. A load counts only if the caller `waits`."""
        if name in self.parked:
            raise self.parked[name].refusal
        if name in self.busy:
            raise DocumentBusy(name)
        if waits and name in self.loads:
            raise DocumentLoading(name)

    def narrow(self, owns: Callable[[str, str], bool]) -> None:
        """Forget the documents that a split has moved."""
        assert not self.busy, "a split waits for all runs"
        for name in [name for name in self.loads if not owns(*name)]:
            self.drop_load(name)
        self.held = {name: None for name in self.held if owns(*name)} or NO_ENTRIES
        if doubted := self.doubts.documents:
            self.doubts = self.doubts._replace(documents=frozenset(name for name in doubted if owns(*name)))

    # -- busy --------------------------------------------------------------------------------------------------------

    @property
    def all_may_pause(self) -> bool:
        """Whether `may_pause` need not be asked, because no document is busy or held."""
        return not (self._reads.scheduler.busy or self.held)

    def may_pause(self, live: LiveDocument) -> bool:
        """Return whether a document may become busy. Busy documents cannot be evicted, so they get half of the budget."""
        others = self._reads.scheduler.busy
        if others and 2 * (live.weighed_bytes + sum(each.live.weighed_bytes for each in others)) > self._budget.bytes_max:
            return False
        return len(others) < BUSY_MAX and live.id not in self.held

    def pause(self, busy: BusyState) -> None:
        """Make a document busy, and queue its run for time slices."""
        assert busy.id not in self.busy, "no code starts on a busy document"
        busy.hide()
        self.busy = {**self.busy, busy.id: busy}
        self._reads.block(busy.id)
        self._reads.scheduler.note_pause(busy)

    def end_run(self, busy: BusyState) -> None:
        """Forget a run that has finished or was cancelled, and wake whatever waits for its document."""
        assert busy.id in self.busy, "a run ends only once"
        self.busy = {name: each for name, each in self.busy.items() if each is not busy} or NO_ENTRIES
        self._reads.unblock(busy.id)
        del self._reads.scheduler.busy[busy]
        self._reads.scheduler.granted = None  # it may refer to this document, whose memory must be freed with it

    # -- loading -----------------------------------------------------------------------------------------------------

    def begin_load(self, document: DocumentId, program: Program, body: bytes) -> NoReturn:
        """Queue the load of a document, and raise DocumentLoading."""
        assert document not in self.loads, "a second request waits for the first load, or finishes it"
        load = Load(document, self._reads.shard, program, MEMORY_PER_BYTE * len(body))
        if not self._budget.loads:
            load.body = body
        self.loads = self.loads or {}
        self.loads[document] = load
        self._budget.loads[load] = None
        self._reads.block(document)
        raise DocumentLoading(document)

    def finish_load(self, name: Name) -> LiveDocument | None:
        """End a load now, and wake whatever waits for it. Return None if it had not started. Raises StorageDamaged."""
        load = self.loads.pop(name)
        del self._budget.loads[load]
        self._reads.unblock(name)
        self._reads.scheduler.notified[load.shard] = None
        if load.fiber is not None:
            while load.fiber in FIBERS.paused:
                FIBERS.resume(load.fiber)
            load.fiber.outcome()
        return load.live

    def drop_load(self, name: Name) -> None:
        """Discard a document's load, if it has one. It is finished first, because only a whole state can be freed."""
        if name in self.loads:
            with suppress(StorageDamaged):
                self.finish_load(name)

    def is_reserved(self, live: LiveDocument, now_ms: float) -> bool:
        """Whether evicting a document would waste a load, which could keep those who wait from ever making progress."""
        return live.touched_ms > now_ms or (bool(self.loads) and any(live.id in load.entry for load in self.loads.values()))

    # -- parked ------------------------------------------------------------------------------------------------------

    def park(self, parked: ParkedState) -> None:
        """Park and hold a document. If it is parked already, the new state replaces the old one."""
        assert parked.id not in self.busy, "its run has ended"
        self.drop_load(parked.id)
        self.parked = {**self.parked, parked.id: parked}
        self.hold(parked.id, doubted=False)

    def unpark(self, parked: ParkedState) -> None:
        """Forget that a document was parked. It stays held until it is released."""
        self.parked = {name: each for name, each in self.parked.items() if each is not parked} or NO_ENTRIES

    def forget_parked(self) -> None:
        """Forget all parked documents and their holds, because apply starts again from the checkpoints."""
        self.held = {name: None for name in self.held if name not in self.parked} or NO_ENTRIES
        self.parked = NO_ENTRIES

    # -- held --------------------------------------------------------------------------------------------------------

    def hold(self, name: Name, *, doubted: bool) -> None:
        """Hold a document. `doubted` means that its correct state is undecided."""
        self.held = {**self.held, name: None}
        if doubted:
            self.doubts = self.doubts._replace(documents=self.doubts.documents | {name})

    def release(self, name: Name) -> None:
        """End a document's comparison. It stays held if it is parked."""
        if name not in self.parked:
            self.held.pop(name, None)
        if left := self.doubts.documents - {name}:
            self.doubts = self.doubts._replace(documents=left)
        else:
            self.doubts = Doubts(yields=self.doubts.yields)

    def release_all(self) -> None:
        """End all comparisons. The next leader restarts them."""
        self.held = dict.fromkeys(self.parked) or NO_ENTRIES
        self.doubts = NO_DOUBTS

    def withhold(self, peer: ReplicaId) -> None:
        """Record that a damaged replica, which has not run the disputed commands, has requested a snapshot."""
        if self.doubts.documents:
            self.doubts = self.doubts._replace(withheld=self.doubts.withheld | {peer})

    def yield_snapshots(self, *, yields: bool) -> None:
        """Record whether snapshots are sent despite the doubts."""
        self.doubts = self.doubts._replace(yields=yields)
