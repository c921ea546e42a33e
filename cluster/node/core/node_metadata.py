"""A node's persistent metadata about itself, its replicas and its peers, kept in the storage engine's META family.

Each data directory has a random store ID, which is generated once. Nodes persist the store IDs of their peers to detect a node
that was wiped and rejoins under its old name. Such a node has lost its earlier votes, so it must not vote again (trap 11).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, MutableMapping
from dataclasses import astuple, dataclass
from enum import IntEnum
from functools import lru_cache

import msgspec
from msgspec import Struct

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.raft.messages import Configuration
from cluster.shard.map.map import PLACES_SHARED_MAX, Placement, Shard, ShardMap
from cluster.shard.messages.copies import Label
from cluster.shard.messages.divergence import Divergence
from cluster.shard.recovery.surveys import NO_GAP, NOWHERE, Continuation, Extent
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Engine, Family
from cluster.shard.system.known_access import KnownAccess

STORE_BYTES = 16
_META = Family.META
_STORE = b"\x00store"
_DIRECTORY = b"\x00directory"
_PEER_STORE = b"\x00peer-store/"
_HELD = b"\x00held/"
_ASIDE = b"\x00aside/"
_FURTHER_ASIDE = b"\x00further-aside/"
_BEGUN = b"\x00begun"
_BLANK = b"\x00blank"
_BARRED = b"\x00barred/"
_AGREED = b"\x00agreed"
_KNOWN_ACCESS = b"\x00known-access"
_ERASURES = b"\x00erasures"
_ENDED_TIMELINES = b"\x00ended-lines"
_TIMELINE_CEILING = b"\x00line-ceiling"
_CLUSTER_AHEAD = b"\x00cluster-ahead"
_DIVERGENCES = b"\x00divergences"


class ReplicaRecord(Struct, frozen=True, array_like=True):
    """The persistent metadata of a node's replica of one shard. It outlives the replica.

    shard: the shard's description as of the replica's creation or the latest split.
    replica: the replica's ID, or 0 if the node no longer has one.
    highest: the highest replica ID that the node has ever hosted for this shard.
    first: the Raft configuration that applies while the log is empty.
    term: the lowest leader term that this node acknowledges.
    lost: the ID of a local replica that lost its log and whose replacement is not a voter yet. Otherwise 0.
    why: how the log was lost, or why the replica was retired.
    reserve: whether the replica in `lost` is a retired copy instead of a replica that lost its log.
    halted_at: the index of the entry whose command halted this retired copy, or 0.
    labels: what this retired copy holds. None until they have been read from its data.
    healthy_ms: how much of the time until this retired copy expires has passed. An operator can make it negative.
    reported: the ID of a lost replica that this store has never held, and that only a leader has reported. Otherwise 0.
    """

    shard: Shard
    replica: ReplicaId
    highest: ReplicaId
    first: Configuration
    term: Term = Term(0)
    lost: ReplicaId = ReplicaId(0)
    why: str = ""
    reserve: bool = False
    halted_at: LogIndex = LogIndex(0)
    labels: tuple[Label, ...] | None = None
    healthy_ms: int = 0
    reported: ReplicaId = ReplicaId(0)


class Phase(IntEnum):
    """The progress of moving a retired copy's data from its shard's storage keys to separate keys, or back.

    During LEAVING, the complete data is under the shard's keys. In the other phases, it is under the separate keys
    (`keys.aside`).
    """

    LEAVING = 1
    ASIDE = 2
    RETURNING = 3


class RelocatedCopyRecord(Struct, frozen=True, array_like=True):
    """The persistent metadata of a retired copy whose data is moved aside so that its shard can have a new local replica.

    place: its storage ID. Release 0.4 stores none, and uses `keys.aside`.
    """

    reserve: ReplicaRecord
    phase: Phase
    place: ShardId = ShardId(0)

    @property
    def shard(self) -> ShardId:
        return self.reserve.shard.shard


class AcceptedRecovery(Struct, frozen=True, array_like=True):
    """One shard's part of a quorum recovery plan that this node has accepted: the stored form of a `Continuation`.

    extent: the timeline, term and index at the end of the log from which the shard is recovered.
    """

    shard: ShardId
    start: int
    end: int
    log_start: int
    extent: tuple[int, Term, LogIndex]
    forfeited: tuple[NodeId, ...]
    history_deleted: LogIndex = NOWHERE


def own_store(engine: Engine, entropy: Callable[[int], bytes]) -> bytes:
    """Return this data directory's store ID, generating it on first use. `entropy` returns n random bytes from the OS."""
    found = _get(engine, _STORE)
    if found is None:
        found = entropy(STORE_BYTES)
        batch = Batch()
        _put(batch, _STORE, found)
        engine.write(batch)
        engine.sync()
    return found


def verify(engine: Engine) -> None:
    """Raise StorageDamaged if any of the node's metadata is corrupt."""
    for key, value in engine.scan(_META, b"\x00", b"\x01"):
        keys.unseal(_META, key, value)


def start_over(engine: Engine, store: bytes) -> None:
    """Mark a new, empty engine as the replacement for a lost one with the ID `store`.

    The node is then blank: it does not know which replicas it had.
    """
    batch = Batch()
    _put(batch, _STORE, store)
    _put(batch, _BEGUN, b"")
    _put(batch, _BLANK, b"")
    engine.write(batch)
    engine.sync()


def begin_joined(engine: Engine, store: bytes, metadata: bytes) -> None:
    """Initialize the empty engine of a joining node with its store ID and the cluster metadata.

    The node has no replicas yet.
    """
    batch = Batch()
    _put(batch, _STORE, store)
    _put(batch, _BEGUN, b"")
    _put(batch, _DIRECTORY, metadata)
    engine.write(batch)
    engine.sync()


def is_unshared(engine: Engine) -> bool:
    """Whether this engine has neither met a peer nor served a cluster, so that no vote or command depends on it."""
    return directory(engine) is None and not is_blank(engine) and not peer_stores(engine)


def forget_first_replicas(engine: Engine, batch: Batch) -> None:
    """Delete all but the format, owner and ID of an unshared engine, so that `read_held` initializes it again."""
    assert is_unshared(engine), "a peer may depend on these replicas"
    kept = {(_META, key) for key in (_STORE, keys.META_FORMAT, keys.META_IDENTITY)}
    for family in Family:
        for key, _ in engine.scan(family, b"", b"\xff" * 64):
            if (family, key) not in kept:
                batch.delete(family, key)


def is_blank(engine: Engine) -> bool:
    """Whether this engine replaced one that was lost."""
    return _get(engine, _BLANK) is not None


def peer_stores(engine: Engine) -> dict[NodeId, bytes]:
    """Return the store ID of each known peer."""
    pairs = engine.scan(_META, _PEER_STORE, keys.after_prefix(_PEER_STORE))
    return {NodeId(key[len(_PEER_STORE) :].decode()): keys.unseal(_META, key, value) for key, value in pairs}


def remember_store(batch: Batch, node: NodeId, store: bytes) -> None:
    _put(batch, _PEER_STORE + node.encode(), store)


def read_barred(engine: Engine) -> set[NodeId]:
    """Return the fenced nodes, which were declared permanently lost (see `cluster.node.core.replicas.quorum_recovery`)."""
    pairs = engine.scan(_META, _BARRED, keys.after_prefix(_BARRED))
    return {NodeId(key[len(_BARRED) :].decode()) for key, _ in pairs}


def remember_barred(batch: Batch, node: NodeId) -> None:
    _put(batch, _BARRED + node.encode(), b"")


def read_agreed(engine: Engine) -> list[Continuation]:
    """The recovery plans that this node has accepted (`Survey.agreed`). Raises StorageDamaged."""
    stored = _get(engine, _AGREED)
    try:
        rows = [] if stored is None else msgspec.msgpack.decode(stored, type=list[AcceptedRecovery])
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"the plan of the last recovery cannot be read: {error}") from error
    return [
        Continuation(
            row.shard, row.start, row.end, row.log_start, Extent(*row.extent), row.forfeited, NO_GAP, row.history_deleted
        )
        for row in rows
    ]


def remember_agreed(batch: Batch, continuations: list[Continuation]) -> None:
    rows = [
        AcceptedRecovery(
            each.shard, each.start, each.end, each.log_start, astuple(each.extent), each.forfeited, each.history_deleted
        )
        for each in continuations
    ]
    _put(batch, _AGREED, msgspec.msgpack.encode(rows))


def known_access(engine: Engine) -> KnownAccess:
    """Return the access that the last accepted recovery of the system shard has to keep. Raises StorageDamaged."""
    stored = _get(engine, _KNOWN_ACCESS)
    try:
        return KnownAccess() if stored is None else msgspec.msgpack.decode(stored, type=KnownAccess)
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"the revocations of the last recovery cannot be read: {error}") from error


def remember_known_access(batch: Batch, known: KnownAccess) -> None:
    _put(batch, _KNOWN_ACCESS, msgspec.msgpack.encode(known))


def pending_erasures(engine: Engine) -> bytes:
    """Return the erasures that a recovery has yet to repeat, as its command has encoded them."""
    return _get(engine, _ERASURES) or b""


def remember_pending_erasures(batch: Batch, erasures: bytes) -> None:
    _put(batch, _ERASURES, erasures)


def ended_timelines(engine: Engine) -> dict[ShardId, int]:
    """Return, by shard, the highest timeline that an accepted recovery plan ends. Raises StorageDamaged."""
    stored = _get(engine, _ENDED_TIMELINES)
    try:
        return {} if stored is None else msgspec.msgpack.decode(stored, type=dict[ShardId, int])
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"the timelines that recoveries have ended cannot be read: {error}") from error


def remember_ended_timelines(batch: Batch, timelines: dict[ShardId, int]) -> None:
    _put(batch, _ENDED_TIMELINES, msgspec.msgpack.encode(timelines))


def timeline_ceiling(engine: Engine) -> int:
    """Return the highest timeline number of any recovery plan that this node has accepted, or 0."""
    return int.from_bytes(_get(engine, _TIMELINE_CEILING) or b"", "big")


def remember_timeline_ceiling(batch: Batch, timeline: int) -> None:
    _put(batch, _TIMELINE_CEILING, timeline.to_bytes(8, "big"))


def cluster_ahead(engine: Engine) -> int:
    """Return how many milliseconds cluster time is ahead of the wall clocks, or 0 if it never was."""
    return int.from_bytes(_get(engine, _CLUSTER_AHEAD) or b"", "big")


def remember_cluster_ahead(batch: Batch, ahead_ms: int) -> None:
    _put(batch, _CLUSTER_AHEAD, ahead_ms.to_bytes(8, "big"))


def divergence_reports(engine: Engine) -> list[Divergence]:
    """Return the stored divergence reports, oldest first. Raises StorageDamaged."""
    stored = _get(engine, _DIVERGENCES)
    try:
        return [] if stored is None else msgspec.msgpack.decode(stored, type=list[Divergence])
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"the reports on diverged documents cannot be read: {error}") from error


def remember_divergence_reports(batch: Batch, reports: list[Divergence]) -> None:
    _put(batch, _DIVERGENCES, msgspec.msgpack.encode(reports))


class ReplicaRecords(MutableMapping[ShardId, ReplicaRecord]):
    """A map from each shard with a current or former local replica to that replica's persistent metadata.

    Values stay encoded to save memory: there can be thousands of values, and they are needed only when replicas are created or
    removed.
    """

    __slots__ = ("_encoded",)

    def __init__(self) -> None:
        self._encoded: dict[ShardId, bytes] = {}

    def __getitem__(self, shard: ShardId) -> ReplicaRecord:
        return msgspec.msgpack.decode(self._encoded[shard], type=ReplicaRecord)

    def __setitem__(self, shard: ShardId, one: ReplicaRecord) -> None:
        self._encoded[shard] = msgspec.msgpack.encode(one)

    def __delitem__(self, shard: ShardId) -> None:
        del self._encoded[shard]

    def __iter__(self) -> Iterator[ShardId]:
        return iter(self._encoded)

    def __len__(self) -> int:
        return len(self._encoded)


@dataclass(frozen=True, slots=True)
class StoredState:
    """The persistent metadata from which the subsystems of the node core start.

    records: the record of each current or former local replica.
    blank: whether this node's store replaces one that was lost.
    peer_stores: the store ID of each peer, which identifies its data directory.
    """

    records: ReplicaRecords
    relocated: dict[ShardId, RelocatedCopyRecord]
    blank: bool
    agreed: list[Continuation]
    ended_timelines: dict[ShardId, int]
    timeline_ceiling: int
    peer_stores: dict[NodeId, bytes]
    divergence_reports: list[Divergence]


def load(engine: Engine, records: ReplicaRecords) -> StoredState:
    """Read the node's state. `records` comes from `read_held`, because opening the replicas may already have changed it."""
    return StoredState(
        records=records,
        relocated=aside(engine),
        blank=is_blank(engine),
        agreed=read_agreed(engine),
        ended_timelines=ended_timelines(engine),
        timeline_ceiling=timeline_ceiling(engine),
        peer_stores=peer_stores(engine),
        divergence_reports=divergence_reports(engine),
    )


def read_held(engine: Engine, node: NodeId, first_map: ShardMap) -> ReplicaRecords:
    """Read the metadata of all current and former local replicas. Raises StorageDamaged.

    In a new data directory, it is initialized from `first_map`. Later shard maps do not change it.
    """
    if _get(engine, _BEGUN) is None:
        batch = Batch()
        for shard in first_map.shards:
            replica = shard.replica_on(node)
            if replica is not None:
                remember_held(batch, ReplicaRecord(shard, replica, replica, first_configuration(shard)))
        _put(batch, _BEGUN, b"")
        engine.write(batch)
        engine.sync()

    found = ReplicaRecords()
    for key, value in engine.scan(_META, _HELD, keys.after_prefix(_HELD)):
        try:
            one = msgspec.msgpack.decode(keys.unseal(_META, key, value), type=ReplicaRecord)
        except msgspec.DecodeError as error:
            raise StorageDamaged(f"the metadata of this node's replicas cannot be read: {error}") from error
        found[one.shard.shard] = one
    return found


def first_configuration(shard: Shard) -> Configuration:
    """The configuration of a shard's first replicas. Shards with equal placements share one object, to save memory."""
    return _configuration_of(shard.replicas)


@lru_cache(maxsize=PLACES_SHARED_MAX)
def _configuration_of(replicas: tuple[Placement, ...]) -> Configuration:
    replica_nodes = tuple(sorted((placement.replica, placement.node) for placement in replicas))
    return Configuration(tuple([replica for replica, _ in replica_nodes]), places=replica_nodes)


def remember_held(batch: Batch, one: ReplicaRecord) -> None:
    _put(batch, _HELD + one.shard.shard.to_bytes(4, "big"), msgspec.msgpack.encode(one))


def aside(engine: Engine) -> dict[ShardId, RelocatedCopyRecord]:
    """Return the retired copies whose data has been moved aside or is being moved, by storage ID. Raises StorageDamaged."""
    pairs = [pair for prefix in (_ASIDE, _FURTHER_ASIDE) for pair in engine.scan(_META, prefix, keys.after_prefix(prefix))]
    try:
        found = [msgspec.msgpack.decode(keys.unseal(_META, key, value), type=RelocatedCopyRecord) for key, value in pairs]
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"the metadata of this node's retired copies cannot be read: {error}") from error
    placed = [msgspec.structs.replace(each, place=each.place or keys.aside(each.shard)) for each in found]
    return {each.place: each for each in placed}


def remember_aside(batch: Batch, one: RelocatedCopyRecord) -> None:
    _put(batch, _aside_key(one), msgspec.msgpack.encode(one))


def forget_aside(batch: Batch, one: RelocatedCopyRecord) -> None:
    batch.delete(_META, _aside_key(one))


def _aside_key(one: RelocatedCopyRecord) -> bytes:
    """Return the key of a copy's metadata. The copy in a shard's first place has the key that release 0.4 stored."""
    if one.place == keys.aside(one.shard):
        return _ASIDE + one.shard.to_bytes(4, "big")
    return _FURTHER_ASIDE + one.place.to_bytes(4, "big")


def directory(engine: Engine) -> bytes | None:
    """Return the encoded cluster metadata that this node last stored."""
    return _get(engine, _DIRECTORY)


def keep_directory(engine: Engine, encoded: bytes) -> None:
    """Durably store the cluster metadata in an engine that replaced a lost one and has none."""
    batch = Batch()
    remember_directory(batch, encoded)
    engine.write(batch)
    engine.sync()


def remember_directory(batch: Batch, encoded: bytes) -> None:
    _put(batch, _DIRECTORY, encoded)


def _get(engine: Engine, key: bytes) -> bytes | None:
    value = engine.get(_META, key)
    return None if value is None else keys.unseal(_META, key, value)


def _put(batch: Batch, key: bytes, body: bytes) -> None:
    batch.put(_META, key, keys.seal(_META, key, body))
