"""Small records that a node stores about itself, its replicas and its peers, in the META family of its storage engine.

A data directory has a random id, the store id. It is made once. Nodes store the store ids of their peers, and so notice a node
that was wiped and comes back under its old name. It is a new node: it must not vote as if it knew its earlier votes (trap 11).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, MutableMapping
from dataclasses import astuple
from enum import IntEnum
from functools import lru_cache

import msgspec
from msgspec import Struct

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.placement.surveys import Continuation, Extent
from cluster.raft.messages import Configuration
from cluster.shard.messages.divergence import Divergence
from cluster.shardmap.map import PLACES_SHARED_MAX, Placement, Shard, ShardMap
from cluster.storage import keys
from cluster.storage.engine import Batch, Engine, Family

STORE_BYTES = 16
_META = Family.META
_STORE = b"\x00store"
_DIRECTORY = b"\x00directory"
_PEER_STORE = b"\x00peer-store/"
_HELD = b"\x00held/"
_ASIDE = b"\x00aside/"
_BEGUN = b"\x00begun"
_BLANK = b"\x00blank"
_BARRED = b"\x00barred/"
_AGREED = b"\x00agreed"
_CLUSTER_AHEAD = b"\x00cluster-ahead"
_DIVERGENCES = b"\x00divergences"


class Held(Struct, frozen=True, array_like=True):
    """The record of a node's replica of one shard. It stays when the replica is removed.

    shard: as it was when the replica was created, or after the last split.
    replica: the id of the replica; 0 if the node has none any more. highest: the highest id that the node ever had.
    first: the configuration that an empty log starts from.
    term: this node vouches for no leader of a lower term.
    lost: the id of a replica that lost its log here, until another one votes in its place; else 0. why: how that happened.
    reserve: whether `lost` is instead a replica that a recovery has removed, and whose data are kept.
    halted_at: the entry with the command that had halted this reserve; otherwise 0.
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


class Phase(IntEnum):
    """Where the complete copy of a reserve is: under its shard's keys while it is leaving, otherwise under `keys.aside`."""

    LEAVING = 1
    ASIDE = 2
    RETURNING = 3


class Aside(Struct, frozen=True, array_like=True):
    """The record of a reserve that makes way for a new replica of its shard."""

    reserve: Held
    phase: Phase


class Agreed(Struct, frozen=True, array_like=True):
    """A `Continuation` as it is stored. extent: its line, term and index."""

    shard: ShardId
    start: int
    end: int
    log_start: int
    extent: tuple[int, Term, LogIndex]
    forfeited: tuple[NodeId, ...]


def own_store(engine: Engine, entropy: Callable[[int], bytes]) -> bytes:
    """This data directory's store id. It is made and stored on first use. entropy: n random bytes from the operating system."""
    found = _get(engine, _STORE)
    if found is None:
        found = entropy(STORE_BYTES)
        batch = Batch()
        _put(batch, _STORE, found)
        engine.write(batch)
        engine.sync()
    return found


def verify(engine: Engine) -> None:
    """Raise StorageDamaged unless all of these records can be read."""
    for key, value in engine.scan(_META, b"\x00", b"\x01"):
        keys.unseal(_META, key, value)


def start_over(engine: Engine, store: bytes) -> None:
    """Mark a new, empty engine as the replacement of a lost one with the id `store`. The node is blank from now on: it does not
    know which replicas it had.
    """
    batch = Batch()
    _put(batch, _STORE, store)
    _put(batch, _BEGUN, b"")
    _put(batch, _BLANK, b"")
    engine.write(batch)
    engine.sync()


def begin_joined(engine: Engine, store: bytes, metadata: bytes) -> None:
    """Set up the empty engine of a node that joins an existing cluster. store: its id. decisions: of the system shard. The node
    has no replicas yet.
    """
    batch = Batch()
    _put(batch, _STORE, store)
    _put(batch, _BEGUN, b"")
    _put(batch, _DIRECTORY, metadata)
    engine.write(batch)
    engine.sync()


def is_blank(engine: Engine) -> bool:
    """Whether this engine replaced one that was lost."""
    return _get(engine, _BLANK) is not None


def peer_stores(engine: Engine) -> dict[NodeId, bytes]:
    """The store id of each peer that this node has met."""
    pairs = engine.scan(_META, _PEER_STORE, keys.after_prefix(_PEER_STORE))
    return {NodeId(key[len(_PEER_STORE) :].decode()): keys.unseal(_META, key, value) for key, value in pairs}


def remember_store(batch: Batch, node: NodeId, store: bytes) -> None:
    _put(batch, _PEER_STORE + node.encode(), store)


def barred(engine: Engine) -> set[NodeId]:
    """Nodes that were declared lost for good (see `cluster.core.replicas.quorum_recovery`)."""
    pairs = engine.scan(_META, _BARRED, keys.after_prefix(_BARRED))
    return {NodeId(key[len(_BARRED) :].decode()) for key, _ in pairs}


def remember_barred(batch: Batch, node: NodeId) -> None:
    _put(batch, _BARRED + node.encode(), b"")


def agreed(engine: Engine) -> list[Continuation]:
    """The recovery plans that this node has accepted (`Survey.agreed`). Raises StorageDamaged."""
    stored = _get(engine, _AGREED)
    try:
        rows = [] if stored is None else msgspec.msgpack.decode(stored, type=list[Agreed])
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"the plan of the last recovery cannot be read: {error}") from error
    return [Continuation(row.shard, row.start, row.end, row.log_start, Extent(*row.extent), row.forfeited) for row in rows]


def remember_agreed(batch: Batch, continuations: list[Continuation]) -> None:
    _put(batch, _AGREED, msgspec.msgpack.encode([Agreed(*astuple(each)) for each in continuations]))


def cluster_ahead(engine: Engine) -> int:
    """How many milliseconds the cluster time is ahead of the clocks; 0 if these were never ahead."""
    return int.from_bytes(_get(engine, _CLUSTER_AHEAD) or b"", "big")


def remember_cluster_ahead(batch: Batch, ahead_ms: int) -> None:
    _put(batch, _CLUSTER_AHEAD, ahead_ms.to_bytes(8, "big"))


def divergence_reports(engine: Engine) -> list[Divergence]:
    """The stored reports on documents whose replicas differ, the oldest first. Raises StorageDamaged."""
    stored = _get(engine, _DIVERGENCES)
    try:
        return [] if stored is None else msgspec.msgpack.decode(stored, type=list[Divergence])
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"the reports on diverged documents cannot be read: {error}") from error


def remember_divergence_reports(batch: Batch, reports: list[Divergence]) -> None:
    _put(batch, _DIVERGENCES, msgspec.msgpack.encode(reports))


class HeldShards(MutableMapping[ShardId, Held]):
    """The records of all shards of which this node has or had a replica. They are kept encoded to save memory: there can be
    thousands, and they are needed only when replicas are created or removed.
    """

    __slots__ = ("_encoded",)

    def __init__(self) -> None:
        self._encoded: dict[ShardId, bytes] = {}

    def __getitem__(self, shard: ShardId) -> Held:
        return msgspec.msgpack.decode(self._encoded[shard], type=Held)

    def __setitem__(self, shard: ShardId, one: Held) -> None:
        self._encoded[shard] = msgspec.msgpack.encode(one)

    def __delitem__(self, shard: ShardId) -> None:
        del self._encoded[shard]

    def __iter__(self) -> Iterator[ShardId]:
        return iter(self._encoded)

    def __len__(self) -> int:
        return len(self._encoded)


def held(engine: Engine, node: NodeId, first_map: ShardMap) -> HeldShards:
    """Read the records of all shards of which this node has or had a replica. In a new data directory, they are made from the
    first shard map; later maps do not change them. Raises StorageDamaged.
    """
    if _get(engine, _BEGUN) is None:
        batch = Batch()
        for shard in first_map.shards:
            replica = shard.replica_on(node)
            if replica is not None:
                remember_held(batch, Held(shard, replica, replica, first_configuration(shard)))
        _put(batch, _BEGUN, b"")
        engine.write(batch)
        engine.sync()
    found = HeldShards()
    for key, value in engine.scan(_META, _HELD, keys.after_prefix(_HELD)):
        try:
            one = msgspec.msgpack.decode(keys.unseal(_META, key, value), type=Held)
        except msgspec.DecodeError as error:
            raise StorageDamaged(f"what this node holds cannot be read: {error}") from error
        found[one.shard.shard] = one
    return found


def first_configuration(shard: Shard) -> Configuration:
    """The configuration of a shard's first replicas. Shards with equal placements share one object, to save memory."""
    return _configuration_of(shard.replicas)


@lru_cache(maxsize=PLACES_SHARED_MAX)
def _configuration_of(replicas: tuple[Placement, ...]) -> Configuration:
    places = tuple(sorted((place.replica, place.node) for place in replicas))
    return Configuration(tuple([replica for replica, _ in places]), places=places)


def remember_held(batch: Batch, one: Held) -> None:
    _put(batch, _HELD + one.shard.shard.to_bytes(4, "big"), msgspec.msgpack.encode(one))


def aside(engine: Engine) -> dict[ShardId, Aside]:
    """The reserves that are set aside, or on their way. Raises StorageDamaged."""
    pairs = engine.scan(_META, _ASIDE, keys.after_prefix(_ASIDE))
    try:
        found = [msgspec.msgpack.decode(keys.unseal(_META, key, value), type=Aside) for key, value in pairs]
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"the records of this node's reserves cannot be read: {error}") from error
    return {each.reserve.shard.shard: each for each in found}


def remember_aside(batch: Batch, one: Aside) -> None:
    _put(batch, _ASIDE + one.reserve.shard.shard.to_bytes(4, "big"), msgspec.msgpack.encode(one))


def forget_aside(batch: Batch, shard: ShardId) -> None:
    batch.delete(_META, _ASIDE + shard.to_bytes(4, "big"))


def directory(engine: Engine) -> bytes | None:
    """The system shard's decisions that this node stored last."""
    return _get(engine, _DIRECTORY)


def keep_directory(engine: Engine, encoded: bytes) -> None:
    """Store the system shard's decisions at once, for an engine that replaced a lost one and has none."""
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
