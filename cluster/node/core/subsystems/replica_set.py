"""The replicas of one node as a set: their lifecycle, placement, custody and recovery."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from cluster.ids import ShardId
from cluster.node.core.config import CoreConfig
from cluster.node.core.context import CoreContext
from cluster.node.core.divergence.detector import DivergenceDetector
from cluster.node.core.files.task import FilesTask
from cluster.node.core.node_metadata import ReplicaRecord, StoredState
from cluster.node.core.outbox import Outbox
from cluster.node.core.placement.agent import PlacementAgent
from cluster.node.core.placement.confchange import ConfigurationChanges
from cluster.node.core.replicas.aborts import Aborts
from cluster.node.core.replicas.archived_replicas import ArchivedReplicas
from cluster.node.core.replicas.custody import Custody
from cluster.node.core.replicas.halts import Halts
from cluster.node.core.replicas.lagging import LaggingReplicas
from cluster.node.core.replicas.lifecycle import ReplicaLifecycle
from cluster.node.core.replicas.lost_logs import LostLogs
from cluster.node.core.replicas.peer_failures import PeerFailures
from cluster.node.core.replicas.quorum_recovery import QuorumRecovery
from cluster.node.core.replicas.registry import ReplicaRegistry
from cluster.node.core.replicas.retired_replays import OpenReplay, RetiredReplays
from cluster.node.core.replicas.retired_store import CopyRelocator, CopyShard
from cluster.node.core.replicas.split_cleanup import SplitCleanupGuard
from cluster.node.core.replicas.splits import SplitExecutor
from cluster.node.core.replicas.survivors import Survivors
from cluster.node.core.replicas.witnesses import Witnesses
from cluster.node.core.snapshot.retired_history import RetiredHistory
from cluster.node.core.snapshot.transfers import Transfers
from cluster.node.core.subsystems.clients import ClientSide
from cluster.shard.faults.salvage import ReadSalvage
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.refused_heals import RefusedHeal


@dataclass(frozen=True, slots=True)
class ReplicaStorage:
    """The operations through which a `ReplicaSet` reaches data on disk that no running replica owns.

    open_replica: opens the replica that a record describes, at the given time.
    """

    open_replica: Callable[[ReplicaRecord, float], ShardReplica]
    refused_heals: Callable[[], list[RefusedHeal]]
    read_salvage: ReadSalvage
    copy_shard: CopyShard
    history_of: Callable[[ShardId], HistoryStore]
    open_replay: OpenReplay


class ReplicaSet:
    """The components that create, move, split, repair and remove the replicas in `CoreContext.replicas`."""

    def __init__(
        self,
        context: CoreContext,
        config: CoreConfig,
        stored: StoredState,
        storage: ReplicaStorage,
        transfers: Transfers,
        clients: ClientSide,
        outbox: Outbox,
    ) -> None:
        self._context = context
        files = context.files

        # Membership and placement.
        self.transfers = transfers
        self.peer_failures = PeerFailures(context, clients.streams, transfers, config.election_timeout_ms)
        self.changes = ConfigurationChanges(context)
        routes = clients.routes
        self.placement = PlacementAgent(context, self.changes, clients.streams, routes.leader, routes.calls, config.placement)
        self.registry = registry = ReplicaRegistry(
            context, stored.records, stored.relocated, storage.open_replica, transfers, outbox, clients.document_streams
        )
        self.files = _files_task(context, config, registry, self.changes)

        # Custody of the data that leaves service.
        self.relocator = relocator = CopyRelocator(context, files, registry, storage.copy_shard, storage.read_salvage)
        replays = RetiredReplays(context, relocator, storage.read_salvage, storage.open_replay)
        self.retired_history = RetiredHistory(
            context, transfers.bucket, config.snapshot_chunk_bytes, relocator.storage_id_with, storage.history_of, replays
        )
        self.witnesses = Witnesses(context, files, registry, self.retired_history)
        self.custody = custody = Custody(context, registry, relocator, self.witnesses, storage.read_salvage)
        self.split_cleanup = SplitCleanupGuard(context, registry, relocator, custody, self.witnesses)

        # Faults and recovery.
        self.lost_logs = lost_logs = LostLogs(
            context, registry, custody, self.changes, storage.read_salvage, blank=stored.blank
        )
        self.lagging = LaggingReplicas(context, transfers)
        self.halts = Halts(context)
        self.aborts = Aborts(context)
        self.divergences = DivergenceDetector(context.node, context.connected, context.replicas, stored.divergence_reports)
        survivors = Survivors(context, registry, lost_logs, relocator, self.divergences.reports, storage.refused_heals)
        self.recovery = QuorumRecovery(
            context,
            registry,
            lost_logs,
            custody,
            relocator,
            survivors,
            stored.agreed,
            stored.ended_timelines,
            stored.timeline_ceiling,
        )
        self.witnesses.is_ending = self.recovery.is_ending

        # Creation, removal and splits.
        self.lifecycle = ReplicaLifecycle(context, registry, lost_logs, custody, relocator, self.recovery, outbox)
        self.archived_replicas = ArchivedReplicas(context, registry, self.lifecycle, self.recovery, survivors)
        self.splits = SplitExecutor(
            context,
            registry,
            self.split_cleanup,
            clients.routes.locate,
            self.placement.map_sync.report_split,
            self.divergences,
            self.lifecycle.vacate,
        )

    def save_records(self, shard: ShardId | None) -> int:
        """Checkpoint all changed documents of one shard, or of all shards, in the next turn. Returns their number."""
        context = self._context
        replicas = [replica for replica in context.replicas.values() if shard in (None, replica.id)]
        records = sum(len(replica.cache.unsaved) for replica in replicas)
        for replica in replicas:
            with context.work_for(replica):
                replica.save_all(context.turn)
        return records

    def save_in_slices(self, shard: ShardId | None) -> Iterator[int]:
        """Like `save_records`, but yield the number saved after each time slice, so that the caller can let a turn run."""
        context = self._context
        saved = 0
        expired = context.slice()
        for each in [each for each in context.replicas if shard in (None, each)]:
            if each not in context.replicas:
                continue
            for name in list(context.replicas[each].cache.unsaved):
                replica = context.replicas.get(each)  # a turn may have removed or replaced it
                if replica is None or replica.health.damaged or replica.health.failed:
                    break
                if (live := replica.cache.unsaved.get(name)) is not None:
                    with context.work_for(replica):
                        replica.cache.save(live, context.turn.batch)
                    saved += 1
                if expired():
                    yield saved
                    saved = 0
                    expired = context.slice()

        yield saved + self.save_records(shard)  # the documents that have changed meanwhile

    def forget_failed(self, replica: ShardReplica) -> None:
        """Drop the state of a replica that raised an unexpected exception, including its unsent messages."""
        replica.roll_back_shard(self.registry.records[replica.id].shard)
        self._context.liveness.delist(replica.id)
        self.divergences.reset(replica)
        self.registry.disconnect(replica.id)


def _files_task(
    context: CoreContext, config: CoreConfig, registry: ReplicaRegistry, changes: ConfigurationChanges
) -> FilesTask:
    """Build the task for large files, and make configuration changes wait for the files that a replica lacks."""
    files = FilesTask(
        context, context.files, context.uploads, registry.has_unsettled, config.snapshot_bytes_per_second, context.now_ms
    )
    changes.has_files = files.catch_up.has_all
    changes.can_take_over = files.catch_up.can_take_over
    files.catch_up.note_build = changes.builds.note_build
    files.catch_up.offer_successor = changes.offer_successor
    return files
