"""Executes the splits that the shard map plans for this node's shards. `cluster.shard.split` defines the log entry.

    the system shard plans a split
        -> every replica of the parent copies the child's documents, in slices
        -> the leader appends the split entry, and every replica applies it: the child exists
        -> the child's leader reports the split to the system shard, once a majority has the child
        -> every replica of the parent erases the documents that moved, in slices

A plan stays in the shard map until the split is reported. No progress needs to be stored, because any leader can derive the
next step from its own replicas.

Invariant: slices are small and separated by pauses, so neither copying nor erasing delays a turn.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial

from msgspec.structs import replace

from cluster.errors import StorageDamaged
from cluster.ids import NodeId, ShardId
from cluster.node.core.context import CoreContext
from cluster.node.core.divergence.detector import DivergenceDetector
from cluster.node.core.replicas.lifecycle import Vacancy
from cluster.node.core.replicas.registry import ReplicaRegistry, is_empty
from cluster.node.core.replicas.split_cleanup import SplitCleanupGuard
from cluster.shard.map.map import ShardMap, Split
from cluster.shard.persistence.split_data import NO_HEIR, SplitChild, SplitCleanup, SplitStaging
from cluster.shard.replica import ShardReplica
from cluster.shard.split import awaits_release, obstacle, prepare, propose

PAUSE_MS = 10.0
"""The pause between two slices."""

REPORT_AGAIN_MS = 250.0
"""The interval between reports of a finished split to the system shard, and between retries of blocked steps."""

INHERITS_MS = 2_000.0
"""After this long without a slice, the child stops expecting its history from the parent."""

_NEVER = float("inf")


class SplitExecutor:
    """A background task that executes the shard splits on this node, and cleans up after them.

    locate: starts a search for a shard's leader.
    report: reports a finished split to the system shard. Called on the node that leads the child.
    vacate: starts to move a retired copy or an unusable lost replica out of its shard's keys.
    """

    def __init__(
        self,
        context: CoreContext,
        held: ReplicaRegistry,
        narrowing: SplitCleanupGuard,
        locate: Callable[[ShardId], NodeId | None],
        report: Callable[[Split, ShardReplica, float], None],
        divergences: DivergenceDetector,
        vacate: Callable[[ShardId], Vacancy],
    ) -> None:
        self._node = context.node
        self._replicas = context.replicas
        self._routing = context.routing
        self._metadata = context.metadata
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._work_for = context.work_for
        self._contain = context.contain

        self._held = held
        self._narrowing = narrowing
        self._locate = locate
        self._report = report
        self._vacate = vacate
        self._divergences = divergences

        self._plans: tuple[Split, ...] = ()
        self._forgotten: list[Split] = []
        """Completed splits that the system shard lost in a recovery."""
        self._copying: dict[ShardId, None] = {}
        """The shards that are copying documents for a child."""
        self._copies_due = False
        """Whether any of them may have work to do. Otherwise they are blocked, for example on a quorum, and retry with the
        reports.
        """
        self._erasing = {shard: left for shard, each in context.replicas.items() if (left := each.stored.leaving) is not None}
        """The shards that are erasing documents that moved to a child."""
        self._waiting: set[ShardId] = set()
        """The erasing shards that are blocked. That can last long, so they retry only with the reports."""
        self._due_ms = 0.0
        self._report_due_ms = 0.0
        self.adopt_plans()

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work to do."""
        if self._copies_due or len(self._erasing) > len(self._waiting):
            return self._due_ms
        return self._report_due_ms if self._plans or self._copying or self._forgotten or self._waiting else _NEVER

    def adopt_plans(self) -> None:
        """Adopt the planned splits of the latest shard map.

        Copies for a plan that no longer exists are erased, unless the local replica has yet to apply that split.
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
        """Return the splits that would add this node's shards to a map that neither lists nor plans them."""
        planned = {split.child for split in self._plans}
        held = self._held
        here = (*self._replicas, *held.opening, *held.reopening)  # the list is not recomputed when a replica opens
        missing = [held.records[shard].shard for shard in here if known.get(shard) is None and shard not in planned]
        return [
            Split(parent.shard, child.start, child.shard)
            for child in missing
            for parent in known.shards
            if parent.start < child.start < parent.end
        ]

    def look_at(self, replica: ShardReplica) -> None:
        """Track a replica that is copying documents for a split, or has documents to erase after one."""
        if replica.split_staging is not None:
            self._copying[replica.id] = None
            self._copies_due = True
        leaving = replica.stored.leaving
        if leaving is None or self._erasing.get(replica.id) is leaving:
            return
        self._erasing[replica.id] = leaving
        self._held.note_handover(replica)
        self._waiting.discard(replica.id)
        self._divergences.reset(replica)
        self._divergences.reports.move_to_child(replica, leaving.heir.shard)
        if leaving.heir.shard == NO_HEIR:  # a snapshot delivered the state after the split, so the copies are not needed
            for shard in self._routing.map.starting_in(replica.cache.interval[1], leaving.heir.end):
                self._forget_copies(shard.shard)

    def _forget_copies(self, child: ShardId) -> None:
        self._held.erase_staged([child])

    def _route(self, split: Split, child: ShardReplica) -> None:
        self._routing.apply_split(split, child.shard.end, child.shard.configured, child.shard.replicas)

    def tick(self, now_ms: float) -> None:
        """Do the next slice or step of every split.

        Call this only when all batches have been written, because the copies are read from the storage engine.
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
                continue  # an earlier split of this replica may still need the copied data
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
        """Copy the next slice. When the copy is complete, the leader proposes the split entry.

        A lagging replica copies when it reaches that entry, even if the shard map already shows the split as finished. A
        diverged replica copies too, because it is repaired only after it has caught up with the others.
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
            elif awaits_release(replica) or (vacancy := self._vacate(staging.split.child)) is Vacancy.TAKEN:
                self._release(replica, staging, now_ms)
            elif vacancy is Vacancy.FREE and not self._awaits_erasure(replica, staging.split):
                self._copy_slice(replica, staging, now_ms)

    def _awaits_erasure(self, replica: ShardReplica, split: Split) -> bool:
        """Return whether copying must wait for the erasure of an earlier replica of the child. It then starts over."""
        held = self._held
        if split.child not in held.erased_at:
            return False
        if held.is_erased(split.child):
            del held.erased_at[split.child]
            replica.stage_split(split)  # the previous one has read the old keys
        return True

    def _yield_to_loaded(self, replica: ShardReplica, staging: SplitStaging, now_ms: float) -> None:
        """Handle a child that a recovery has created here, which the copies would overwrite. It is kept if its base is
        complete.
        """
        child = self._replicas.get(staging.split.child)
        if child is None:
            return  # it is being reopened
        if not is_empty(child) or awaits_release(replica):
            self._release(replica, staging, now_ms)
        elif staging.awaited:
            self._held.remove_empty(child.id, child.raft.term)

    def _release(self, replica: ShardReplica, staging: SplitStaging, now_ms: float) -> None:
        """Let a split proceed without creating its child here, once the replica may drop the child's range."""
        if not (staging.awaited and self._narrowing.may_drop(replica, staging.split.at)):
            return
        staging.superseded = True
        if replica.retry_apply():
            self._replica_changed(replica, now_ms)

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
        """Erase the next slice of the documents that moved out of a shard."""
        replica = self._replicas.get(shard)
        leaving = replica.stored.leaving if replica is not None else None
        if replica is None or leaving is None:
            del self._erasing[shard]
            return
        if replica.stored.has_stale_history and not replica.health.failed:
            with self._work_for(replica):
                replica.stored.erase_stale_history(shard, self._turn.batch)
            return
        # a failed child could not write
        if replica.health.damaged or any(each.health.failed for each in self._replicas.values()):
            self._waiting.add(shard)
            return
        leaving.heir = self._as_now(leaving.heir)
        child = self._replicas.get(leaving.heir.shard)
        self._turn.complete = len(self._turn.batch.operations)
        try:
            replica.stored.clear_away(self._turn.batch, cache(partial(self._may_delete, replica, leaving)))
        except StorageDamaged as error:
            replica.found_unreadable(error.message, self._turn)
            self._replica_changed(replica, now_ms)
            return
        except Exception as error:
            self._contain(replica, error)
            return
        if leaving.waits:
            self._waiting.add(shard)
        if child is not None:
            if not leaving.waits:
                child.stored.inherits_until_ms = now_ms + INHERITS_MS
            with self._work_for(child):
                self._record_missing_history(child, leaving)

    def _record_missing_history(self, child: ShardReplica, leaving: SplitCleanup) -> None:
        """Record which history the child is still missing. After an intervening snapshot, it fetches all from its other
        replicas.
        """
        lacking = child.stored.lacking
        if lacking is None or lacking.first:
            return
        if lacking.last == child.shard.configured:
            if leaving.damaged and len(child.raft.configuration.places) > 1:
                child.stored.lack_next(self._turn)
            elif leaving.given:
                child.stored.history_complete(self._turn)
        elif lacking.last == child.shard.configured + 1 and leaving.given and leaving.gaps_through and not leaving.damaged:
            child.stored.lack_only(leaving.heir.whole_through, leaving.gaps_through, self._turn)

    def _may_delete(self, replica: ShardReplica, leaving: SplitCleanup) -> bool:
        """Whether the history that no child inherits may go. A split without a child has waited for that already."""
        start = max(replica.cache.interval[1], leaving.heir.end)
        return leaving.heir.shard == NO_HEIR or self._narrowing.may_drop(replica, start)

    def _as_now(self, heir: SplitChild) -> SplitChild:
        """Narrow the child to the range that this node still holds.

        The child may have been split or removed here, and history that it received outside its range would never be erased.
        """
        record = self._held.records.get(heir.shard) if heir.shard != NO_HEIR else None
        return heir if record is None else replace(heir, end=min(heir.end, record.shard.end if record.replica else 0))
