"""Gives a replica of a shard without a quorum what only the archive has, before a recovery makes it the only voter.

A base arrives like a snapshot: in the next generation of records, so the replica keeps its old state until the base is
complete. Its configuration then names a lost node as the only voter, so that it can do nothing alone. A base alone may have
less than a survivor. In that case the entries after it are staged in memory first, and one batch installs both.

Entries arrive as if a lost leader had sent them, but are not marked as committed. They are applied after the recovery. So a
split among them finds this replica to be a survivor and keeps the documents that leave, and missing code does not hold up the
command.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.core.context import CoreContext
from cluster.core.replicas.held import HeldReplicas
from cluster.core.replicas.lifecycle import ReplicaLifecycle
from cluster.core.replicas.quorum_recovery import NOBODY, QuorumRecovery
from cluster.core.replicas.survivors import Survivors
from cluster.errors import InvalidRequest, NoReplica, StaleConfiguration
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.placement.recovery_plan import ShardRecovery
from cluster.placement.surveys import Continuation
from cluster.raft.configuration import encode, highest_of
from cluster.raft.effects import Persist
from cluster.raft.events import Receive
from cluster.raft.lineage import UNFORKED, Lineage
from cluster.raft.log import runs_after
from cluster.raft.messages import AppendEntries, Configuration, HardState, Run, SnapshotMeta
from cluster.shard.messages.ready import InviteItem
from cluster.shard.persistence.snapshot import Piece, ShardMetadata
from cluster.shard.replica import ShardReplica
from cluster.shardmap.map import Shard
from cluster.storage.history import erase_history


@dataclass(frozen=True, slots=True)
class BasePoint:
    """Where a base stands: see `cluster.archive.bases.BaseEnd`. staged: how many entries are installed with it."""

    index: LogIndex
    term: Term
    through: LogIndex
    time_ms: int = 0
    lineage: Lineage = UNFORKED
    staged: int = 0


@dataclass(slots=True)
class _Staged:
    """The entries after a base that a replica is receiving. lines: those that begin among them, by their forks."""

    replica: ShardReplica
    runs: list[Run] = field(default_factory=list)
    lines: dict[LogIndex, int] = field(default_factory=dict)


class ArchivedReplicas:
    """Every method raises QuorumStands, and changes nothing, if the shard has a majority without the barred nodes."""

    def __init__(
        self,
        context: CoreContext,
        held: HeldReplicas,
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
        """Up to which entry the log of a replica is known to equal the archive's."""
        self._staged: dict[ShardId, _Staged] = {}

    def begin(self, order: ShardRecovery, continuation: Continuation, now_ms: float) -> None:
        """Prepare for the records of a base, and create a replica if there is none. Raises StaleConfiguration if this node
        cannot create it now, or has more than the base and the entries after it.
        """
        context = self._context
        if not context.barred:
            raise InvalidRequest("no node is barred here, so no shard has lost its majority")
        self._survivors.check_covered([continuation])
        if order.shard not in context.replicas and order.shard not in self._held.reopening:
            shard = Shard(order.shard, order.start, order.end, 1, ())
            self._lifecycle.create(InviteItem(shard, order.replica, Term(0)), now_ms)
            for parent in context.replicas.values():
                if parent.split_staging is not None and parent.split_staging.split.child == order.shard:
                    parent.split_staging = parent.stored.prepare(parent.split_staging.split)  # the base replaces its copies
        if order.shard not in context.replicas:
            raise StaleConfiguration(f"node {context.node} cannot create a replica of shard {order.shard} yet")
        replica = self._replica(order.shard, order.vacated, now_ms)
        replica.stored.begin(LogIndex(0), context.turn)
        self._staged[order.shard] = _Staged(replica)

    def write(self, order: ShardRecovery, records: list[Piece], now_ms: float) -> None:
        """Store the next records of the base. Raises InvalidName unless they follow the earlier ones."""
        self._receiving(order, now_ms).stored.write(records, LogIndex(0), self._context.turn)

    def stage(self, shard: ShardId, run: Run, line: int) -> None:
        """Keep the next entries after the base until it is installed. line: see `append`. Raises StaleConfiguration."""
        staged = self._staged_for(shard)
        staged.runs.append(run)
        if line:
            staged.lines[run.first_index] = line

    def install(self, order: ShardRecovery, continuation: Continuation, base: BasePoint, now_ms: float) -> None:
        """Replace the replica's state, log and history by the base and the staged entries. It is opened again after the next
        write. Raises StaleConfiguration, and changes nothing, unless exactly these entries were staged, and the replica has no
        more than `continuation`.
        """
        replica, turn, held = self._receiving(order, now_ms), self._context.turn, self._held
        self._survivors.check_covered([continuation])
        record, staged = held.records[order.shard], self._staged_for(order.shard)
        lost = ReplicaId(max(record.highest, highest_of(replica.raft.configuration), order.replica) + 1)
        places = ((replica.replica, replica.node), (lost, min(self._context.barred)))
        forks, lines = base.lineage.forks, base.lineage.lines
        configuration = Configuration((lost,), (replica.replica,), (), lost, places, forks, lines, base.index, loaded=True)
        runs = _following(base, staged, configuration)
        term = Term(max(replica.raft.term, base.term, *[run.term for run in runs]) + 1)  # it may have voted in its term
        del self._staged[order.shard]
        replica.stored.write([], base.through, turn)
        held.stop(order.shard)
        erase_history(order.shard, turn.batch)  # it may be of another line, or have documents that were erased since
        meta = SnapshotMeta(base.index, base.term, configuration, base.index)
        replica.stored.switch(meta, ShardMetadata(base.time_ms), applied=LogIndex(0), resets_log=True, turn=turn)
        replica.stored.note_damage("", turn.batch)
        replica.isolations.forget(turn.batch)
        replica.log.persist(turn.batch, Persist(term, 0, HardState(term, NOBODY, tuple(staged.lines)), None, runs, None))
        replica.isolations.log_changed(runs, turn.batch)
        held.save(replace(record, shard=replace(record.shard, start=order.start, end=order.end), first=configuration))
        held.open_again(order.shard)

    def append(
        self, shard: ShardId, recovered: LogIndex, run: Run, now_ms: float, vacated: tuple[NodeId, ...] = (), line: int = 0
    ) -> None:
        """Append committed entries from the archive. Those that the replica has already stay, and others in their places go.

        recovered: the entry at which the shard was last recovered before these. line: if not 0, the first entry begins this
        line. Raises NoReplica, and StaleConfiguration if the entries do not follow what is here.
        """
        replica = self._replica(shard, vacated, now_ms)
        raft = replica.raft
        proven_of, proven = self._proven.get(shard, (None, LogIndex(0)))
        known = max(raft.commit_index, proven) if proven_of is replica else raft.commit_index
        if known < run.first_index <= raft.last_index and raft.term_of(run.first_index) == run.term:
            known = run.first_index  # two logs that share an entry are equal up to there
        if recovered != raft.configuration.lineage.fork or run.first_index > known + 1:
            raise StaleConfiguration(f"shard {shard} is known up to {known}: these entries do not follow", index=known)
        if line:
            _, run = _forked(raft.configuration, run, line)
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
            raise StaleConfiguration(f"node {self._context.node} receives no base of shard {shard}")
        return staged

    def _receiving(self, order: ShardRecovery, now_ms: float) -> ShardReplica:
        replica = self._replica(order.shard, order.vacated, now_ms)
        if replica.stored.partial is None:
            raise StaleConfiguration(f"node {replica.node} receives no base of shard {order.shard}")
        return replica

    def _replica(self, shard: ShardId, vacated: tuple[NodeId, ...], now_ms: float) -> ShardReplica:
        replica = self._context.replicas.get(shard)
        if replica is None:
            raise NoReplica(f"node {self._context.node} has no replica of shard {shard}")
        if replica.raft.configuration.voters:
            self._recovery.lost_members(replica, vacated, now_ms)
        return replica


def _following(base: BasePoint, staged: _Staged, configuration: Configuration) -> list[Run]:
    """The staged entries as the log stores them. Raises StaleConfiguration unless they are those that follow the base."""
    runs, index, term = [], base.index, base.term
    for run in staged.runs:
        if run.first_index != index + 1 or run.term < term:
            raise StaleConfiguration(f"the staged entries do not follow entry {index}", index=index)
        stored, index, term = run, run.last_index, run.term
        if run.first_index in staged.lines:
            configuration, stored = _forked(configuration, run, staged.lines[run.first_index])
        runs.append(stored)
    if index != base.index + base.staged:
        raise StaleConfiguration(f"the staged entries end at {index}, not at {base.index + base.staged}", index=index)
    return runs


def _forked(before: Configuration, run: Run, line: int) -> tuple[Configuration, Run]:
    """The configuration that begins a line at the first of these entries, and the entries with it in that place."""
    lineage = before.lineage.forked(run.first_index, line)
    after = replace(before, recovered=lineage.forks, lines=lineage.lines)
    return after, replace(run, payloads=[encode(after), *run.payloads[1:]])
