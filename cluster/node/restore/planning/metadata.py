"""Replays the archived cluster metadata and adapts it for the restored cluster.

The system document is replayed here, because the restored node needs the shard map before it can replay anything. Spaces, code,
access control and isolated commands are preserved. All old nodes are replaced by the single restored node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import ArchiveDamaged
from cluster.foundation.access import NO_ACCESS, Access, AccessChange
from cluster.ids import SYSTEM_KEY, SYSTEM_SHARD, SYSTEM_SPACE, LogIndex, NodeId, ReplicaId, ShardId
from cluster.node.restore.catalog.catalog import Archive, Catalog, sound
from cluster.node.restore.catalog.forks import forks_by_shard
from cluster.node.restore.catalog.source import NO_CUTS, RestoreSource, SourceMissing, lineage_at
from cluster.raft.lineage import Lineage
from cluster.shard.accounting.recent_work import RecentWork
from cluster.shard.accounting.traces import Traces
from cluster.shard.apply.applier import Applier, ApplierDependencies
from cluster.shard.archive.names import code_name
from cluster.shard.files.state import Files
from cluster.shard.map.hashing import EVERYTHING, Interval
from cluster.shard.map.map import MapState
from cluster.shard.map.nodes import PlacementSettings, RegisteredNode
from cluster.shard.map.recoveries import RESTORED_BY, RESTORED_FROM
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import EVERYTHING_HELD, ClusterMetadata, IsolatedCommand
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.digest import AppliedDigest
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.epochs import raise_epoch
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.usage import Usage
from cluster.shard.persistence.budget import CacheBudget
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.scheduling.scheduler import Scheduler
from cluster.shard.storage.bundles import BundleStore, bundle_hash
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.system.access import append_change
from cluster.shard.system.held_alarms import REOPENING_PROTOCOL_VERSION
from cluster.shard.system.program import SYSTEM_CODE, SystemInstance, SystemProgram
from cluster.shard.system.recoveries import Recover, Row, decide

REPLICA = ReplicaId(1)
"""The only replica of each shard. Replica ids can restart, because no old node can communicate with the restored cluster."""
MEMORY_BYTES = 1 << 30


class _NoopMarker:
    """A no-op `RunningMarker`. The system document runs no user code, so there are no crashing commands to track."""

    def note(self, shard: int, index: int, offset: int, command: LogCommand) -> None:
        """Do nothing."""

    def clear(self) -> None:
        """Do nothing."""

    def suspected_offset(self, shard: int, index: int) -> int | None:
        """Report that no command is suspected."""
        return None


@dataclass
class SystemDocument:
    """The system document as replayed from the archive, with the code and hash ranges that the replay encountered.

    live: the document at the end of the replay.
    time_ms: the system shard's time at that point.
    bundles: the bundles and bundle chunks that the replayed entries deployed, by hash.
    ranges: the earliest hash range that each shard had during the replay. It is also the widest, because splits only narrow a
    range.
    """

    live: LiveDocument
    time_ms: int = 0
    bundles: dict[bytes, bytes] = field(default_factory=dict)
    ranges: dict[ShardId, Interval] = field(default_factory=dict)

    @property
    def metadata(self) -> ClusterMetadata:
        """The cluster metadata in the document; empty if the document was never created."""
        return self.live.instance.metadata if isinstance(self.live.instance, SystemInstance) else ClusterMetadata()

    def record(self, metadata: ClusterMetadata, lineage: Lineage) -> bytes:
        """Replace the document's metadata, and return its checkpoint in the current timeline of `lineage`."""
        assert isinstance(self.live.instance, SystemInstance), "replay_metadata has found it alive"
        self.live.instance.metadata = metadata
        raise_epoch(self.live, lineage)
        return self.live.record()

    def note(self, archive: Archive, before: MapState | None) -> None:
        """Record the bundles and shards that the last applied entry added. `before` is the shard map before that entry."""
        instance = self.live.instance
        after = self.metadata.shard_map
        if isinstance(instance, SystemInstance) and instance.new_bundles:
            for code_hash, bundle in instance.new_bundles:
                whole = bundle if isinstance(bundle, bytes) else b"".join([self._part(archive, each) for each in bundle])
                if bundle_hash(whole) == code_hash:
                    self.bundles[code_hash] = whole
            instance.new_bundles.clear()
        if after is not None and (before is None or len(before.shards) != len(after.shards)):
            self.ranges = {each.shard: (each.start, each.end) for each in after.shards} | self.ranges

    def _part(self, archive: Archive, part: bytes) -> bytes:
        """Return a chunk of a bundle, or empty bytes if it is unreadable. A chunk from before the base has its own object."""
        if part in self.bundles:
            return self.bundles[part]
        ((_, stored),) = archive.bundles([code_name(part)])
        return b"" if isinstance(stored, ArchiveDamaged) else stored


def replay_metadata(
    archive: Archive, source: RestoreSource, seen: Callable[[LogIndex, SystemDocument], None] = lambda *_: None
) -> SystemDocument:
    """Replay the system shard. Raises ArchiveDamaged if it is unreadable or ends before the cluster had a shard map.

    seen: called with the document as it is in the base, and after each entry.
    """
    engine = MemoryEngine()
    loader = BundleLoader()
    turn = ReadyBuilder()
    records = CheckpointStore(engine, SYSTEM_SHARD)
    if source.base is not None:
        for _, pieces in sound(archive.records(source.base)):
            for name, body in pieces:
                records.put_named(turn.batch, 0, name, body)
    engine.write(turn.take().batch)

    bundles = BundleStore(engine)
    programs = ProgramCache(bundles, loader, {SYSTEM_CODE: SystemProgram(loader, bundles)})
    usage = Usage()
    metadata = MetadataCache(SYSTEM_CODE, usage, programs.compilations)
    shared = ApplierDependencies(
        metadata, programs, usage, RecentWork(), Scheduler(), Traces(NodeId("")), _NoopMarker(), b"", {}
    )
    cache = DocumentCache(records, programs, Files(engine), 0, budget=CacheBudget(MEMORY_BYTES), checkpoints=True)
    cache.start_from(source.lineage.until(source.point))
    history = HistoryStore(engine, SYSTEM_SHARD)
    applier = Applier(SYSTEM_SHARD, cache, history, shared, lambda failure: None, AppliedDigest(source.point))

    system = SystemDocument(cache.get(SYSTEM_SPACE, SYSTEM_KEY))
    if source.base is not None:
        system.time_ms = source.base.end.now_ms
    system.note(archive, None)
    seen(source.point, system)
    for segment in source.entries:
        for run in archive.entries(segment):
            for offset, payload in enumerate(run.payloads):
                index = LogIndex(run.first_index + offset)
                if payload:
                    before = system.metadata.shard_map
                    applier.apply(index, payload, None, turn, 0.0)
                    system.note(archive, before)
                    system.time_ms = max(system.time_ms, applier.now_ms)
                    seen(index, system)
                else:
                    cache.pass_recoveries(source.lineage.until(index))
            engine.write(turn.take().batch)

    if system.metadata.shard_map is None:
        raise SourceMissing.of(SYSTEM_SHARD, "the archive ends before the cluster had a shard map")
    return system


def restored_metadata(
    now: ClusterMetadata,
    shard_map: MapState,
    sources: Mapping[ShardId, RestoreSource],
    node: RegisteredNode,
    cluster: str,
    now_ms: int,
    *,
    has_files: bool,
    own: Access = NO_ACCESS,
    removed: Sequence[str] = (),
) -> ClusterMetadata:
    """Return the initial metadata of the restored cluster, as after a recovery in which only `node` survived.

    has_files: whether the cluster must look for large files in the archive.
    own: the node's key and the secrets that it has.
    removed: what stays removed, for the audit log.

    Old nodes are not even recorded as removed, so their names can be reused. They cannot join, because the cluster id differs.
    """
    ends = {each.shard: sources[each.shard].last for each in shard_map.shards}
    rows = tuple([Row(shard, node.node, REPLICA, end, end) for shard, end in ends.items()])
    origins = (*now.origins, cluster) if has_files else now.origins

    access = replace(now.access, nodes=own.nodes, invitations=(), secrets=own.secrets)
    for each in removed:
        access = append_change(access, AccessChange(now_ms, RESTORED_BY, f"kept removed: {each}"))

    after = decide(
        Recover(RESTORED_BY, RESTORED_FROM + cluster, (), rows),
        replace(now, nodes=(), shard_map=shard_map),
        now_ms,
    )
    return replace(
        after,
        nodes=(node,),
        placement=PlacementSettings(replication_factor=now.placement.replication_factor),
        access=access,
        held_alarms=EVERYTHING_HELD,
        closed=(EVERYTHING,),
        protocol=max(now.protocol, REOPENING_PROTOCOL_VERSION),
        origins=origins,
    )


def restored_isolations(
    catalog: Catalog, sources: Mapping[ShardId, RestoreSource], then: ClusterMetadata, newest: ClusterMetadata | None
) -> tuple[IsolatedCommand, ...]:
    """Return the isolated commands that the restored shards contain, under the IDs of those shards.

    then, newest: the metadata at the target time, and the latest if that differs. A recovery in between drops isolations.

    The metadata names a command only by shard, index and offset. In another timeline, or in another log that gets the same
    shard ID, those denote an unrelated command.
    """
    found = [replace(each, shard=shard) for shard, each in _isolated_in(catalog, sources, then)]
    if newest is not None:
        for shard, each in _isolated_in(catalog, sources, newest):
            lineage = lineage_at(catalog.timelines, catalog.divisions, ShardId(each.shard), NO_CUTS)
            if lineage is not None and lineage.until(each.index) == sources[shard].lineage.until(each.index):
                found.append(replace(each, shard=shard))
    return tuple(dict.fromkeys(found))


def _isolated_in(
    catalog: Catalog, sources: Mapping[ShardId, RestoreSource], metadata: ClusterMetadata
) -> Iterator[tuple[ShardId, IsolatedCommand]]:
    """Yield each isolation with the shards whose sources have its entry, in the timeline that the recorded recoveries imply."""
    forks = forks_by_shard(catalog.timelines, metadata.recoveries)
    inheritable = {0}.union(*forks.values())
    for each in metadata.isolated:
        own = [fork for fork in forks.get(ShardId(each.shard), ()) if fork <= each.index]
        for shard, source in sources.items():
            if (segment := source.segment_at(each.index)) is None:
                is_in_log = shard == each.shard and each.index <= source.point
            else:
                is_in_log = segment.shard == each.shard
            lineage = source.lineage.until(each.index)
            # The metadata records isolations only while release 0.3 is admitted, which ends once a timeline's number is stored.
            if is_in_log and not lineage.timelines and lineage.fork in (own[-1:] or inheritable):
                yield shard, each
