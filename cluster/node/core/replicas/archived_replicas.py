"""Loads archived data into a replica of a shard without a quorum, before a recovery makes that replica the only voter.

A base is installed like a snapshot: into the next generation of checkpoints, so the replica keeps its old state until the base
is complete. Its configuration then names a lost node as the only voter, so the replica cannot act on its own. The entries after
the base are first staged in memory, and one batch installs both.

Entries are appended as if a lost leader had sent them, but are not marked as committed, and are applied only after the
recovery. A split among them therefore sees that this replica is a survivor and keeps the departing documents, and missing code
does not block the recovery command.

A stopped replica of an ancestor on this node can take the place of the archive. It is only read.

Invariant: a base is installed only by the order that began it, and only if all of its checkpoints were written.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.errors import InvalidRequest, NoReplica, StaleConfiguration, StorageDamaged
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.node.core.context import CoreContext
from cluster.node.core.replicas.lifecycle import ReplicaLifecycle
from cluster.node.core.replicas.quorum_recovery import QuorumRecovery
from cluster.node.core.replicas.registry import ReplicaRegistry
from cluster.node.core.replicas.survivors import Survivors
from cluster.raft.configuration import encode, highest_of
from cluster.raft.effects import Persist
from cluster.raft.events import Receive
from cluster.raft.lineage import UNFORKED, Lineage
from cluster.raft.log import runs_after
from cluster.raft.messages import AppendEntries, Configuration, HardState, Run, SnapshotMeta
from cluster.raft.state import NOBODY
from cluster.shard.map.hashing import key_hash
from cluster.shard.map.map import Shard
from cluster.shard.messages.ready import InviteItem
from cluster.shard.model.purge_summary import NOTHING_PURGED, PurgeRecord
from cluster.shard.persistence.snapshot import Piece, ShardMetadata
from cluster.shard.recovery.plan import ShardRecovery
from cluster.shard.recovery.surveys import Continuation
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.keys import document_of


@dataclass(frozen=True, slots=True)
class BasePoint:
    """The log position and lineage of a base that is being installed. See `cluster.shard.archive.bases.BaseEnd`.

    staged: the number of log entries after the base that are installed together with it.
    """

    index: LogIndex
    term: Term
    through: LogIndex
    time_ms: int = 0
    lineage: Lineage = UNFORKED
    staged: int = 0
    purged: PurgeRecord = NOTHING_PURGED


@dataclass(slots=True)
class _Staged:
    """The log entries that are buffered in memory until a replica's incoming base is installed.

    order: the order that began the base.
    timelines: the number of each timeline that begins within these entries, keyed by its first index.
    """

    replica: ShardReplica
    order: ShardRecovery
    runs: list[Run] = field(default_factory=list)
    timelines: dict[LogIndex, int] = field(default_factory=dict)


class ArchivedReplicas:
    """The receiver that installs archived bases and log entries into this node's replicas during a quorum recovery.

    Its methods raise QuorumStands, and change nothing, if the shard still has a quorum without the lost nodes.
    """

    def __init__(
        self,
        context: CoreContext,
        held: ReplicaRegistry,
        lifecycle: ReplicaLifecycle,
        recovery: QuorumRecovery,
        survivors: Survivors,
    ) -> None:
        self._context = context
        self._held = held
        self._lifecycle = lifecycle
        self._recovery = recovery
        self._survivors = survivors
        self._proven: dict[ShardId, tuple[ShardReplica, LogIndex]] = {}
        """The index up to which each replica's log is known to match the archive."""
        self._staged: dict[ShardId, _Staged] = {}

    def make_way(self, order: ShardRecovery) -> None:
        """Start to set aside a stopped copy that cannot be revived, so that `begin` can create a replica."""
        if self._context.barred:
            self._lifecycle.make_way(order.shard, order.term)

    def begin(self, order: ShardRecovery, continuation: Continuation, now_ms: float) -> None:
        """Prepare to receive the checkpoints of a base, creating a replica if there is none.

        Raises StaleConfiguration if this node cannot create the replica yet, has newer data than the base and its entries, or
        is already receiving checkpoints for an equal order.
        """
        context = self._context
        if not context.barred:
            raise InvalidRequest("cannot install a base backup outside a recovery: this node has not fenced any lost nodes")
        self._survivors.check_covered([continuation])
        if order.shard not in context.replicas and order.shard not in self._held.reopening:
            shard = Shard(order.shard, order.start, order.end, 1, ())
            self._lifecycle.create(InviteItem(shard, order.replica, Term(0)), now_ms)
            for parent in context.replicas.values():
                if parent.split_staging is not None and parent.split_staging.split.child == order.shard:
                    parent.stage_split(parent.split_staging.split)  # the base replaces its copies
        if order.shard not in context.replicas:
            raise StaleConfiguration(f"node {context.node} cannot create a replica of shard {order.shard} yet")
        replica = self._replica(order.shard, order.vacated, now_ms)
        # The calls of two commands with equal orders are indistinguishable. A rerun differs in its timeline number.
        if self._is_loading(replica, order) and (partial := replica.stored.partial) is not None and partial.after:
            raise StaleConfiguration(f"another command is loading shard {order.shard} on {context.node}")
        replica.stored.begin(LogIndex(0), context.turn)
        self._staged[order.shard] = _Staged(replica, order)

    def write(self, order: ShardRecovery, records: list[Piece], now_ms: float) -> None:
        """Store the next checkpoints of the base. Raises InvalidName unless they sort after the earlier ones."""
        self._receiving(order, now_ms).stored.write(records, LogIndex(0), self._context.turn, owned=(order.start, order.end))

    def stage(self, shard: ShardId, run: Run, timeline: int) -> None:
        """Buffer the next entries until the base is installed. For `timeline`, see `append`. Raises StaleConfiguration."""
        staged = self._staged_for(shard)
        staged.runs.append(run)
        if timeline:
            staged.timelines[run.first_index] = timeline

    def install(self, order: ShardRecovery, continuation: Continuation, base: BasePoint, now_ms: float) -> None:
        """Replace the replica's state, log and history with the base and the staged entries. It reopens after the next write.

        Raises StaleConfiguration, and abandons the base, if the staged entries do not match `base` or the replica has newer
        data than `continuation`.
        """
        replica = self._receiving(order, now_ms)
        turn = self._context.turn
        held = self._held
        record = held.records[order.shard]
        staged = self._staged.pop(order.shard)
        self._survivors.check_covered([continuation])
        lost = ReplicaId(max(record.highest, highest_of(replica.raft.configuration), order.replica) + 1)
        replica_nodes = ((replica.replica, replica.node), (lost, min(self._context.barred)))
        forks = base.lineage.forks
        timelines = base.lineage.timelines
        configuration = Configuration(
            (lost,), (replica.replica,), (), lost, replica_nodes, forks, timelines, base.index, loaded=True
        )
        runs = _following(base, staged, configuration)
        term = Term(max(replica.raft.term, base.term, *[run.term for run in runs]) + 1)  # it may have voted in its term
        replica.stored.write([], base.through, turn)
        held.stop(order.shard)
        # The history may be from another timeline, or contain since-erased documents.
        replica.stored.erase_own_history(order.shard, order.end, turn.batch)
        meta = SnapshotMeta(base.index, base.term, configuration, base.index)
        replica.stored.switch(meta, ShardMetadata(base.time_ms), applied=LogIndex(0), resets_log=True, turn=turn)
        replica.stored.adopt_purges(base.purged.floors, base.purged.erased, turn.batch)
        replica.stored.note_damage("", turn.batch)
        replica.isolations.forget(turn.batch)
        replica.log.persist(turn.batch, Persist(term, 0, HardState(term, NOBODY, tuple(staged.timelines)), None, runs, None))
        replica.isolations.log_changed(runs, turn.batch)
        held.save(replace(record, shard=replace(record.shard, start=order.start, end=order.end), first=configuration))
        held.open_again(order.shard)

    def copy_reserve(
        self, order: ShardRecovery, continuation: Continuation, ancestor: ShardId, after: bytes, now_ms: float
    ) -> bytes:
        """Take the next records of the shard's range from a stopped replica of an ancestor, as if they were those of a base.

        Returns the `after` of the next call. After the last records, installs them with the ancestor's unapplied entries, and
        returns b"". Raises StaleConfiguration.
        """
        salvage, pieces = self._survivors.read_stopped(ancestor, continuation.extent, after)
        if pieces:
            owned = [each for each in pieces if order.start <= key_hash(*document_of(each[0])) < order.end]
            self.write(order, owned, now_ms)
            return pieces[-1][0]
        # After the split, the ancestor's indexes denote other entries than the shard's own.
        splits = [index for entry, index in salvage.splits if entry.split.at <= order.start]
        last = min([salvage.last_index, *splits])
        through = min([continuation.extent.index, *splits])
        try:
            term, runs = salvage.read_unapplied(last)
        except StorageDamaged as error:
            raise StaleConfiguration(error.message) from error
        lineage = salvage.configuration.lineage
        timelines = dict(zip(lineage.forks, lineage.numbers, strict=True))
        for run in runs:
            self.stage(order.shard, run, timelines.get(run.first_index, 0))
        base = BasePoint(
            salvage.applied, term, through, salvage.time_ms, lineage.until(salvage.applied), len(runs), salvage.purged
        )
        self.install(order, continuation, base, now_ms)
        return b""

    def append(
        self, shard: ShardId, recovered: LogIndex, run: Run, now_ms: float, vacated: tuple[NodeId, ...] = (), timeline: int = 0
    ) -> None:
        """Append committed entries from the archive. Matching entries are kept, and conflicting ones are replaced.

        recovered: the index of the shard's last fork before these entries.
        timeline: if not 0, the timeline that begins at the first entry.

        Raises NoReplica, and StaleConfiguration if the entries do not follow the local log.
        """
        replica = self._replica(shard, vacated, now_ms)
        raft = replica.raft

        proven_of, proven = self._proven.get(shard, (None, LogIndex(0)))
        known = max(raft.commit_index, proven) if proven_of is replica else raft.commit_index
        if known < run.first_index <= raft.last_index and raft.term_of(run.first_index) == run.term:
            known = run.first_index  # Raft's Log Matching Property
        if recovered != raft.configuration.lineage.fork or run.first_index > known + 1:
            raise StaleConfiguration(
                f"the received entries do not directly follow entry {known}, the last known entry of shard {shard}", index=known
            )

        if timeline:
            _, run = _fork_timeline(raft.configuration, run, timeline)
        if known < run.last_index:
            gone = self._recovery.lost_members(replica, vacated, now_ms)
            sender = gone[0] if gone else ReplicaId(replica.replica + 1)  # without a configuration, any other id will do
            message = AppendEntries(
                Term(max(raft.term, run.term) + 1), known, raft.term_of(known), raft.commit_index, runs_after([run], known)
            )
            replica.handle(Receive(sender, message), now_ms, self._context.turn)
            self._context.replica_changed(replica, now_ms)
        self._proven[shard] = replica, max(known, run.last_index)

    def _staged_for(self, shard: ShardId) -> _Staged:
        staged = self._staged.get(shard)
        if staged is None or staged.replica is not self._context.replicas.get(shard):
            raise StaleConfiguration(f"node {self._context.node} is not receiving a base of shard {shard}")
        return staged

    def _is_loading(self, replica: ShardReplica, order: ShardRecovery) -> bool:
        """Whether this order has begun the replica's latest base. Beginning a base discards all earlier checkpoints."""
        staged = self._staged.get(order.shard)
        return staged is not None and staged.replica is replica and staged.order == order

    def _receiving(self, order: ShardRecovery, now_ms: float) -> ShardReplica:
        replica = self._replica(order.shard, order.vacated, now_ms)
        if replica.stored.partial is None or not self._is_loading(replica, order):
            raise StaleConfiguration(f"node {replica.node} is not receiving a base of shard {order.shard} from this command")
        if replica.health.failed:  # its writes are dropped
            raise StaleConfiguration(f"shard {order.shard} has stopped on {replica.node} after {replica.health.failed}")
        return replica

    def _replica(self, shard: ShardId, vacated: tuple[NodeId, ...], now_ms: float) -> ShardReplica:
        replica = self._context.replicas.get(shard)
        if replica is None:
            raise NoReplica(f"node {self._context.node} has no replica of shard {shard}")
        if replica.raft.configuration.voters:
            self._recovery.lost_members(replica, vacated, now_ms)
        return replica


def _following(base: BasePoint, staged: _Staged, configuration: Configuration) -> list[Run]:
    """Return the staged entries in their stored form. Raises StaleConfiguration unless they exactly follow the base."""
    runs = []
    index = base.index
    term = base.term
    for run in staged.runs:
        if run.first_index != index + 1 or run.term < term:
            raise StaleConfiguration(f"the staged entries do not follow entry {index}", index=index)
        stored = run
        index = run.last_index
        term = run.term
        if run.first_index in staged.timelines:
            configuration, stored = _fork_timeline(configuration, run, staged.timelines[run.first_index])
        runs.append(stored)
    if index != base.index + base.staged:
        raise StaleConfiguration(f"the staged entries end at {index}, not at {base.index + base.staged}", index=index)
    return runs


def _fork_timeline(before: Configuration, run: Run, timeline: int) -> tuple[Configuration, Run]:
    """Return the configuration that begins a timeline at the first index of `run`, and the run with it at that index."""
    lineage = before.lineage.with_fork(run.first_index, timeline)
    after = replace(before, recovered=lineage.forks, lines=lineage.timelines)
    return after, replace(run, payloads=[encode(after), *run.payloads[1:]])
