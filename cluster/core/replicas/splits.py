"""Splits this node's shards as the shard map plans it, and cleans up afterwards. `cluster.shard.split` has the log entry.

    the system shard plans a split
        -> every replica copies the documents of the new shard, in slices
        -> the leader appends the entry, and every replica applies it: the new shard exists
        -> the new shard's leader reports the split to the system shard, once a majority has the new shard
        -> every replica of the old shard erases the documents that left it, in slices

A plan stays in the shard map until the split is reported. So no progress needs to be stored for it: any leader can see from its
own replicas which step comes next.

Invariant: each slice is small, and there is a pause before the next one, so neither copying nor erasing delays a turn.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from cluster.core.context import CoreContext
from cluster.core.divergence.detector import DivergenceDetector
from cluster.core.replicas.held import HeldReplicas
from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, NodeId, ShardId
from cluster.shard.persistence.split_data import NO_HEIR, SplitChild, SplitLeftovers, SplitStaging, forget_staged
from cluster.shard.replica import ShardReplica
from cluster.shard.split import obstacle, prepare, propose
from cluster.shardmap.map import ShardMap, Split

PAUSE_MS = 10.0
"""Time between two slices."""

REPORT_AGAIN_MS = 250.0
"""Time between two reports to the system shard that a split is done, and between two looks at whatever waits."""

INHERITS_MS = 2_000.0
"""After this time without a slice, the new shard stops counting on the old one for its history."""

_NEVER = float("inf")


class SplitExecutor:
    """Runs all splits that concern this node.

    locate: makes this node look for a shard's leader.
    report: proposes to the system shard that a split is done. The new shard's leader calls it.
    """

    def __init__(
        self,
        context: CoreContext,
        held: HeldReplicas,
        locate: Callable[[ShardId], NodeId | None],
        report: Callable[[Split, ShardReplica, float], None],
        divergences: DivergenceDetector,
    ) -> None:
        self._node = context.node
        self._replicas = context.replicas
        self._router = context.router
        self._metadata = context.metadata
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._work_for = context.work_for
        self._contain = context.contain
        self._held = held
        self._locate = locate
        self._report = report
        self._divergences = divergences
        self._plans: tuple[Split, ...] = ()
        self._forgotten: list[Split] = []
        """Splits that happened, and that the system shard has lost in a recovery."""
        self._copying: dict[ShardId, None] = {}
        """Shards that copy the documents of a new shard."""
        self._copies_due = False
        """Whether one of them may have a slice or a step to do. Else they wait, as for a majority, and go with the reports."""
        self._erasing = {shard: left for shard, each in context.replicas.items() if (left := each.stored.leaving) is not None}
        """Shards that erase documents which left them."""
        self._waiting: set[ShardId] = set()
        """Those of them that could not go on. That may last long, so they are looked at only with the reports."""
        self._given: dict[ShardId, dict[ShardId, ShardReplica]] = {}
        """For each of them, the replicas that got history from it because nobody else gave it."""
        self._due_ms = 0.0
        self._report_due_ms = 0.0
        self.decided()

    @property
    def deadline_ms(self) -> float:
        """When `tick` has something to do."""
        if self._copies_due or len(self._erasing) > len(self._waiting):
            return self._due_ms
        return self._report_due_ms if self._plans or self._copying or self._forgotten or self._waiting else _NEVER

    def decided(self) -> None:
        """Take the planned splits of the newest shard map. Copies for a plan that is gone are erased, unless this node's
        replica still has to apply the entry of that split.
        """
        shard_map = self._metadata.current.shard_map
        before = self._plans
        self._plans = shard_map.splits if shard_map is not None else ()
        self._copies_due |= self._plans != before
        for split in before:
            parent = self._replicas.get(split.shard)
            if split not in self._plans and (parent is None or parent.cache.interval[1] <= split.at):
                self._forget_copies(split.child)
        for split in self._plans:
            child = self._replicas.get(split.child)
            if child is not None:
                self._route(split, child)
        recovered = self._metadata.current.recoveries
        self._forgotten = self._missing_from(ShardMap(shard_map)) if shard_map is not None and recovered else []

    def _missing_from(self, known: ShardMap) -> list[Split]:
        """The splits that bring the shards of this node into a map that neither has nor plans them."""
        planned = {split.child for split in self._plans}
        missing = [each.shard for shard, each in self._replicas.items() if known.get(shard) is None and shard not in planned]
        return [
            Split(parent.shard, child.start, child.shard)
            for child in missing
            for parent in known.shards
            if parent.start < child.start < parent.end
        ]

    def look_at(self, replica: ShardReplica) -> None:
        """Note that a replica copies documents for a split, or has documents to erase after one."""
        if replica.split_staging is not None:
            self._copying[replica.id] = None
            self._copies_due = True
        leaving = replica.stored.leaving
        if leaving is None or self._erasing.get(replica.id) is leaving:
            return
        self._erasing[replica.id] = leaving
        self._waiting.discard(replica.id)
        self._divergences.reset(replica)
        self._divergences.reports.divided(replica, leaving.heir.shard)
        if leaving.heir.shard == NO_HEIR:  # a snapshot brought the state after the split: the copies are not needed
            for shard in self._router.map.starting_in(replica.cache.interval[1], leaving.heir.end):
                self._forget_copies(shard.shard)

    def _forget_copies(self, child: ShardId) -> None:
        if child not in self._held.records:
            forget_staged(child, self._turn.batch)

    def _route(self, split: Split, child: ShardReplica) -> None:
        self._router.apply_split(split, child.shard.end, child.shard.configured, child.shard.replicas)

    def tick(self, now_ms: float) -> None:
        """Do the next slice or step of every split. Call it only when every batch has been written: copies are read from the
        storage engine.
        """
        if now_ms < self.deadline_ms:
            return
        self._due_ms = now_ms + PAUSE_MS
        self._copies_due = False
        reports = now_ms >= self._report_due_ms
        if reports:
            self._report_due_ms = now_ms + REPORT_AGAIN_MS
            self._waiting.clear()
            for split in (*self._plans, *self._forgotten):
                child = self._replicas.get(split.child)
                if child is not None:
                    self._report_done(split, child, now_ms)
        for split in self._plans:
            replica = self._replicas.get(split.shard)
            if replica is None or replica.split_staging is not None or replica.stored.clears:
                continue  # an earlier split of this replica may still need what is copied
            if split.at < replica.cache.interval[1] and not replica.health.failed:
                with self._work_for(replica):
                    prepare(replica, split)
                    self._copying[split.shard] = None
        for shard in list(self._copying):
            self._copy(shard, now_ms)
        for shard in [each for each in self._erasing if each not in self._waiting]:
            self._erase(shard, now_ms)

    def _report_done(self, split: Split, child: ShardReplica, now_ms: float) -> None:
        if (
            child.serves and child.request_tracker.led_term is not None
        ):  # its first entry is committed, so a majority has its state
            self._report(split, child, now_ms)
        elif child.raft.leader is None:
            self._locate(child.id)  # counts as use of the shard, so that it elects a leader

    def _copy(self, shard: ShardId, now_ms: float) -> None:
        """Copy the next slice. When all is copied, the leader proposes the entry that splits the shard.

        A replica that lags behind copies when it gets to the entry, even if the shard map shows the split as done by then. One
        that differs from the others copies too: it is repaired when it has applied as much as they have.
        """
        replica = self._replicas.get(shard)
        staging = replica.split_staging if replica is not None else None
        if replica is None or staging is None:
            del self._copying[shard]
            return
        if replica.health.damaged or replica.health.halted:
            return
        record = self._held.records.get(staging.split.child)
        with self._work_for(replica):
            if record is not None and record.replica:
                self._yield_to_loaded(replica, staging, now_ms)
            else:
                self._copy_slice(replica, staging, now_ms)

    def _yield_to_loaded(self, replica: ShardReplica, staging: SplitStaging, now_ms: float) -> None:
        """A recovery has created the new shard here, and copies would overwrite it. It stays if its base is complete."""
        child = self._replicas.get(staging.split.child)
        if child is None:
            return  # it is being opened again
        if child.raft.configuration.voters:
            staging.superseded = True
            if replica.retry_apply():
                self._replica_changed(replica, now_ms)
        elif staging.awaited:
            self._held.remove(child.id, child.raft.term)

    def _copy_slice(self, replica: ShardReplica, staging: SplitStaging, now_ms: float) -> None:
        try:
            if not staging.ready:
                staging.step(self._turn.batch)
                self._copies_due = True
        except StorageDamaged as error:
            replica.found_unreadable(error.message, self._turn)
            self._replica_changed(replica, now_ms)
            return
        if staging.copied and not replica.stored.clears and replica.retry_apply():
            self._replica_changed(replica, now_ms)
        if replica.raft.leader is None:
            self._locate(replica.id)
        elif replica.leads and not obstacle(replica) and propose(replica, now_ms, self._turn):
            self._replica_changed(replica, now_ms)

    def _erase(self, shard: ShardId, now_ms: float) -> None:
        """Erase the next slice of documents that left a shard."""
        replica = self._replicas.get(shard)
        leaving = replica.stored.leaving if replica is not None else None
        if replica is None or leaving is None:
            del self._erasing[shard]
            self._given.pop(shard, None)
            return
        if replica.health.damaged or any(each.health.failed for each in self._replicas.values()):  # an heir could not write
            self._waiting.add(shard)
            return
        leaving.heir = self._as_now(leaving.heir)
        child = self._replicas.get(leaving.heir.shard)
        self._turn.complete = len(self._turn.batch.operations)
        try:
            replica.stored.clear_away(self._turn.batch, partial(self._heir_of, replica))
        except StorageDamaged as error:
            replica.found_unreadable(error.message, self._turn)
            self._replica_changed(replica, now_ms)
            return
        except Exception as error:
            for each in (replica, *self._given.pop(shard, {}).values()):  # `_heir_of` may have changed them
                self._contain(each, error)
            return
        if leaving.waits:
            self._waiting.add(shard)
        done = replica.stored.leaving is None
        for other in self._given.pop(shard, {}).values() if done and not leaving.damaged else ():
            if other is self._replicas.get(other.id) and other.stored.lacking is not None:
                with self._work_for(other):
                    other.stored.lack_only(leaving.heir.whole_through, other.stored.lacking.last, self._turn)
        if child is not None:
            if not leaving.waits:
                child.stored.inherits_until_ms = now_ms + INHERITS_MS
            with self._work_for(child):
                self._inherited(child, leaving, done=done)

    def _inherited(self, child: ShardReplica, leaving: SplitLeftovers, *, done: bool) -> None:
        """Note what the new shard still lacks. If a snapshot has come between, it gets all from its other replicas."""
        lacking = child.stored.lacking
        if lacking is None or lacking.first:
            return
        if lacking.last == child.shard.configured:
            if leaving.damaged and len(child.raft.configuration.places) > 1:
                child.stored.lack_next(self._turn)
            elif done:
                child.stored.history_complete(self._turn)
        elif lacking.last == child.shard.configured + 1 and done and leaving.gaps_through and not leaving.damaged:
            child.stored.lack_only(leaving.heir.whole_through, leaving.gaps_through, self._turn)

    def _heir_of(self, replica: ShardReplica, document: DocumentId) -> ShardId | None:
        """Who gets a history that the new shard does not inherit (`HeirOf`). It may be the only copy. So it stays until the
        replica of the document's shard on this node has it from the others, or has asked them in vain.
        """
        known = self._router.map
        owner = known.shard(known.shard_of(document.space, document.key))
        here = self._replicas.get(owner.shard)
        if here is None:
            return NO_HEIR if owner.replica_on(self._node) is None else None
        if not here.applied or not here.cache.owns(document.space, document.key):
            return None  # its snapshot is still to come, or the map lacks a split
        if here.stored.lacking is None or here.stored.lacking.first:
            return NO_HEIR
        if not here.stored.asked_in_vain:
            return None
        if replica.stored.old_history is not None:
            here.stored.note_cut(self._turn.batch)
        self._given.setdefault(replica.id, {})[here.id] = here
        return here.id

    def _as_now(self, heir: SplitChild) -> SplitChild:
        """The new shard, as far as this node still holds it. It may have been split or removed here, and nobody would ever
        erase history that it gets and does not own.
        """
        record = self._held.records.get(heir.shard) if heir.shard != NO_HEIR else None
        return heir if record is None else replace(heir, end=min(heir.end, record.shard.end if record.replica else 0))
