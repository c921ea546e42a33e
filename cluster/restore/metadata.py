"""The cluster's decisions, as the archive has them and as the restored cluster begins with them.

The system document is replayed here, not by the restored node: the node needs the shard map before it can replay anything.
Spaces and their code, access and isolated commands are as they were. Nodes are not: there is one, whichever others there were.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.access import SecretsInForce
from cluster.archive.names import code_name
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ReplicaId, ShardId
from cluster.raft.lineage import LINES_PROTOCOL_VERSION, Lineage
from cluster.restore.catalog import Archive, sound
from cluster.restore.restore_source import RestoreSource
from cluster.shard.apply.applier import Applier, ApplierDependencies
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import EVERYTHING_HELD, ClusterMetadata, Isolated
from cluster.shard.model.digest import AppliedDigest
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.epochs import raise_epoch
from cluster.shard.model.fair_shares import FairShareAccounting
from cluster.shard.model.files import Files
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.program_cache import ProgramCache
from cluster.shard.model.recent_work import RecentWork
from cluster.shard.model.traces import Traces
from cluster.shard.model.usage import Usage
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.system.program import SYSTEM_CODE, SystemInstance, SystemProgram
from cluster.shard.system.recoveries import Recover, Row, decide
from cluster.shardmap.hashing import Interval
from cluster.shardmap.map import SYSTEM_KEY, SYSTEM_SPACE, MapState
from cluster.shardmap.nodes import PlacementSettings, RegisteredNode
from cluster.storage.bundles import BundleStore, bundle_hash
from cluster.storage.history import HistoryStore
from cluster.storage.memory import MemoryEngine
from cluster.storage.records import RecordStore

REPLICA = ReplicaId(1)
"""The only replica of each shard. No node of the old cluster can speak to the restored one, so ids begin again."""
MEMORY_BYTES = 1 << 30


class _Unmarked:
    """Nobody looks for commands that end this process: the system document runs no authors' code."""

    def note(self, shard: int, index: int, offset: int, command: LogCommand) -> None:
        """See RunningMarker."""

    def clear(self) -> None:
        """See RunningMarker."""

    def suspected(self, shard: int, index: int) -> int | None:
        """See RunningMarker."""
        return None


@dataclass
class SystemDocument:
    """live: the document at the end of the archive. time_ms: the time of the system shard there.

    bundles: code that was deployed in the replayed part, and parts of code, by hash.
    ranges: the first range of each shard in the replayed part, which is its widest.
    """

    live: LiveDocument
    time_ms: int = 0
    bundles: dict[bytes, bytes] = field(default_factory=dict)
    ranges: dict[ShardId, Interval] = field(default_factory=dict)

    @property
    def metadata(self) -> ClusterMetadata:
        """What the document holds; nothing if it was never created."""
        return self.live.instance.metadata if isinstance(self.live.instance, SystemInstance) else ClusterMetadata()

    def record(self, metadata: ClusterMetadata, lineage: Lineage) -> bytes:
        """The record of the document with other decisions, in the present line of its shard."""
        assert isinstance(self.live.instance, SystemInstance), "replay_decisions has found it alive"
        self.live.instance.metadata = metadata
        raise_epoch(self.live, lineage)
        return self.live.record()

    def note(self, archive: Archive, before: MapState | None) -> None:
        """Note what an entry has added. before: the map before it."""
        instance, after = self.live.instance, self.metadata.shard_map
        if isinstance(instance, SystemInstance) and instance.new_bundles:
            for code_hash, bundle in instance.new_bundles:
                whole = bundle if isinstance(bundle, bytes) else b"".join([self._part(archive, each) for each in bundle])
                if bundle_hash(whole) == code_hash:
                    self.bundles[code_hash] = whole
            instance.new_bundles.clear()
        if after is not None and (before is None or len(before.shards) != len(after.shards)):
            self.ranges = {each.shard: (each.start, each.end) for each in after.shards} | self.ranges

    def _part(self, archive: Archive, part: bytes) -> bytes:
        """A part of a bundle; empty if it cannot be read. One from before the base has an object of its own."""
        if part in self.bundles:
            return self.bundles[part]
        ((_, stored),) = archive.bundles([code_name(part)])
        return b"" if isinstance(stored, ArchiveDamaged) else stored


def replay_metadata(archive: Archive, past: RestoreSource) -> SystemDocument:
    """Replay the system shard. Raises ArchiveDamaged, also if the cluster had not decided anything yet."""
    engine, loader, turn = MemoryEngine(), BundleLoader(), ReadyBuilder()
    records = RecordStore(engine, SYSTEM_SHARD)
    if past.base is not None:
        for _, pieces in sound(archive.records(past.base)):
            for name, body in pieces:
                records.put_named(turn.batch, 0, name, body)
    engine.write(turn.take().batch)
    bundles = BundleStore(engine)
    programs, usage = ProgramCache(bundles, loader, {SYSTEM_CODE: SystemProgram(loader, bundles)}), Usage()
    metadata = MetadataCache(SYSTEM_CODE, usage, programs.compilations)
    shared = ApplierDependencies(
        metadata, programs, usage, RecentWork(), FairShareAccounting(), Traces(NodeId("")), _Unmarked(), b"", {}
    )
    cache = DocumentCache(records, programs, Files(engine), 0, bytes_max=MEMORY_BYTES, checkpoints=True)
    cache.lineage = past.lineage.until(past.point)
    history = HistoryStore(engine, SYSTEM_SHARD)
    applier = Applier(SYSTEM_SHARD, cache, history, shared, lambda failure: None, AppliedDigest(past.point))
    found = SystemDocument(cache.get(SYSTEM_SPACE, SYSTEM_KEY))
    found.note(archive, None)
    for segment in past.entries:
        for run in archive.entries(segment):
            for place, payload in enumerate(run.payloads):
                index = LogIndex(run.first_index + place)
                if payload:
                    before = found.metadata.shard_map
                    applier.apply(index, payload, None, turn, 0.0)
                    found.note(archive, before)
                else:
                    cache.pass_recoveries(past.lineage.until(index))
            engine.write(turn.take().batch)
    found.time_ms = max(applier.now_ms, past.base.end.now_ms if past.base is not None else 0)
    if found.metadata.shard_map is None:
        raise ArchiveDamaged("the archive ends before its cluster had decided anything", object=f"shard {SYSTEM_SHARD}")
    return found


def restored_metadata(
    now: ClusterMetadata,
    shard_map: MapState,
    pasts: Mapping[ShardId, RestoreSource],
    node: RegisteredNode,
    cluster: str,
    now_ms: int,
    *,
    has_files: bool,
) -> ClusterMetadata:
    """What the restored cluster begins with: as after a recovery in which `node` alone survived, under the map `shard_map`.
    has_files: whether the archive has large files.

    Old nodes are not even remembered as removed, so their names can be used again. None of them can take part, because they
    know another id of the cluster.
    """
    ends = {each.shard: pasts[each.shard].last for each in shard_map.shards}
    rows = tuple([Row(shard, node.node, REPLICA, end, end) for shard, end in ends.items()])
    why = f"restored from the archive of cluster {cluster}"
    origins = (*now.origins, cluster) if has_files else now.origins
    isolated = (*now.isolated, *_inherited(now.isolated, pasts))
    after = decide(
        Recover("moot backup restore", why, (), rows),
        replace(now, nodes=(), shard_map=shard_map, isolated=isolated),
        now_ms,
    )
    return replace(
        after,
        nodes=(node,),
        placement=PlacementSettings(replication_factor=now.placement.replication_factor),
        access=replace(now.access, nodes=(), invitations=(), secrets=SecretsInForce()),
        held_alarms=EVERYTHING_HELD,
        protocol=max(now.protocol, LINES_PROTOCOL_VERSION),
        origins=origins,
    )


def _inherited(isolated: tuple[Isolated, ...], pasts: Mapping[ShardId, RestoreSource]) -> Iterator[Isolated]:
    """Isolated commands that other shards replay too, because their logs begin with that one's."""
    for shard, past in pasts.items():
        for segment in past.entries:
            if segment.shard != shard:
                for each in isolated:
                    if each.shard == segment.shard and segment.first <= each.index <= segment.last:
                        yield replace(each, shard=shard)
