"""The shard map: the range of key hashes that each shard owns, and the nodes that host its replicas.

The system shard owns no range, and holds the documents of the reserved space `system`. A map with a higher version supersedes
one with a lower version.

Invariant: the ranges of the other shards are sorted, disjoint, and together cover [0, 2**32).
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache

import msgspec
from msgspec import Struct

from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import SHARDS_MAX
from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import SYSTEM_SHARD, SYSTEM_SPACE, LogIndex, NodeId, ReplicaId, ShardId
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.shard.map.initial_voters import first_voters
from cluster.shard.map.recoveries import recovered_replica

BOOTSTRAP_NODES_MAX = 7
PLACES_SHARED_MAX = 1024
"""The size of the cache that interns replica placements. Thousands of shards have only a few distinct ones."""


class Placement(Struct, frozen=True, array_like=True, gc=False):
    """The assignment of one replica of a shard to a node."""

    replica: ReplicaId
    node: NodeId


@lru_cache(maxsize=PLACES_SHARED_MAX)
def _intern(replicas: tuple[Placement, ...]) -> tuple[Placement, ...]:
    """Intern a tuple of placements to save memory."""
    return replicas


class Shard(Struct, frozen=True, array_like=True, gc=False):
    """One shard's entry in the shard map.

    start, end: its half-open range of key hashes. Both are 0 for the system shard.
    epoch: the version of this entry, which increases with every change. It is unrelated to a document's epoch.
    replicas: its voters and their nodes, sorted by replica.
    configured: the index in the shard's own log at which `replicas` became the voters, or 0 for the initial voters.
    """

    shard: ShardId
    start: int
    end: int
    epoch: int
    replicas: tuple[Placement, ...]
    configured: LogIndex = LogIndex(0)

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "replicas", _intern(self.replicas))

    def replica_on(self, node: NodeId) -> ReplicaId | None:
        """Return the ID of this shard's replica on `node`, if there is one."""
        return next((placement.replica for placement in self.replicas if placement.node == node), None)

    def precedes(self, configured: LogIndex, member: ReplicaId) -> bool:
        """Return whether this entry is older than the configuration at log index `configured`, given any of its members.

        A recovery reuses log indexes, but not replica IDs. Its record updates the map, unless the system shard loses it.
        """
        recovered = recovered_replica(member)
        return self.configured < configured or all(placement.replica < recovered for placement in self.replicas)


class Split(Struct, frozen=True, array_like=True):
    """A shard split, in which `shard` keeps the hashes below `at` and a new shard, `child`, takes the rest."""

    shard: ShardId
    at: int
    child: ShardId


class MapState(Struct, frozen=True, array_like=True):
    """The shard map in the form in which it is stored and sent.

    next_replica: greater than every replica ID that the map has ever listed. IDs are unique only within a shard.
    splits: the planned splits that have not been reported as complete, at most one per shard.
    """

    version: int
    next_replica: int
    shards: tuple[Shard, ...]
    splits: tuple[Split, ...] = ()


@dataclass(slots=True)
class ShardMap:
    """An immutable, validated shard map with an index for routing lookups."""

    state: MapState
    _starts: list[int] = field(init=False)
    _by_id: dict[ShardId, Shard] = field(init=False)

    def __post_init__(self) -> None:
        ranged = [shard for shard in self.state.shards if shard.shard != SYSTEM_SHARD]
        edge = 0
        for shard in ranged:
            assert shard.start == edge, "intervals are contiguous and sorted"
            assert shard.start < shard.end, "no interval is empty"
            msgspec.structs.force_setattr(shard, "start", edge)  # neighbors share one integer, to save memory
            edge = shard.end
        assert edge == HASH_SPACE, "intervals cover the hash space"
        self._starts = [shard.start for shard in ranged]
        self._by_id = {shard.shard: shard for shard in self.state.shards}
        assert self.state.shards[:1] == (self._by_id.get(SYSTEM_SHARD),), "the system shard is in every map, first"
        assert len(self._by_id) == len(self.state.shards), "shard ids are unique"

    @property
    def version(self) -> int:
        return self.state.version

    @property
    def shards(self) -> tuple[Shard, ...]:
        return self.state.shards

    def shard(self, shard: ShardId) -> Shard:
        """Return the shard with this ID. Raises KeyError if it is not in the map."""
        return self._by_id[shard]

    def get(self, shard: ShardId) -> Shard | None:
        return self._by_id.get(shard)

    def other_than(self, before: ShardMap | None) -> list[Shard]:
        """Return the shards that changed since an earlier map. Compares by identity, since updates reuse unchanged entries."""
        known = before._by_id if before is not None else {}
        return [shard for shard in self.state.shards if known.get(shard.shard) is not shard]

    def planned_split(self, shard: ShardId) -> Split | None:
        """Return the planned split of a shard, if any."""
        return next((split for split in self.state.splits if split.shard == shard), None)

    def shard_of(self, space: str, key: str) -> ShardId:
        """Return the shard that owns a document."""
        if space == SYSTEM_SPACE:
            return SYSTEM_SHARD
        position = bisect_right(self._starts, key_hash(space, key))  # index 0 is the system shard, which has no range
        return self.state.shards[position].shard

    def starting_in(self, start: int, end: int) -> tuple[Shard, ...]:
        """Return the shards whose ranges start within [start, end)."""
        first = 1 + bisect_left(self._starts, start)  # the system shard is at 0
        return self.state.shards[first : 1 + bisect_left(self._starts, end)]

    def overlapping(self, start: int, end: int) -> tuple[Shard, ...]:
        """Return the shards that own any hash in [start, end)."""
        return self.state.shards[bisect_right(self._starts, start) : 1 + bisect_left(self._starts, end)] if start < end else ()

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self.state)

    @classmethod
    def decode(cls, data: bytes) -> ShardMap:
        """Decode a map. Corrupt data raises msgspec.ValidationError or AssertionError, so callers verify a checksum first."""
        return cls(msgspec.msgpack.decode(data, type=MapState))


def with_replicas(
    state: MapState, shard: ShardId, configured: LogIndex, replicas: tuple[Placement, ...], *, follows_recoveries: bool = True
) -> MapState:
    """Return the map after entry `configured` of a shard's log made `replicas` its voters.

    The map is unchanged if it already reflects that entry or a later one. Raises KeyError for an unknown shard.

    follows_recoveries: see `Rules`.
    """
    position = next((position for position, known in enumerate(state.shards) if known.shard == shard), None)
    if position is None:
        raise KeyError(shard)
    before = state.shards[position]
    is_newer = before.precedes(configured, replicas[0].replica) if follows_recoveries else before.configured < configured
    if not is_newer:
        return state
    after = msgspec.structs.replace(before, epoch=before.epoch + 1, replicas=replicas, configured=configured)
    shards = (*state.shards[:position], after, *state.shards[position + 1 :])
    next_replica = max(state.next_replica, *[position.replica + 1 for position in replicas])
    return MapState(state.version + 1, next_replica, shards, state.splits)


def bootstrap(
    nodes: list[NodeId], shard_count: int, replication_factor: int, hosts: Mapping[NodeId, str] = NO_ENTRIES
) -> ShardMap:
    """Return a cluster's initial map: equal ranges, with the replicas that `first_voters` chooses.

    Every node computes the same map from the same list, so a new cluster needs no coordination. Raises ConfigurationInvalid.
    """
    if not 1 <= len(nodes) <= BOOTSTRAP_NODES_MAX or len(set(nodes)) != len(nodes):
        raise ConfigurationInvalid(f"a cluster starts with 1 to {BOOTSTRAP_NODES_MAX} different nodes, not {nodes}")
    if not 1 <= shard_count <= SHARDS_MAX:
        raise ConfigurationInvalid(f"shards must be 1 to {SHARDS_MAX}, not {shard_count}")
    if not replication_factor >= 1:
        raise ConfigurationInvalid("replication factor must be at least 1")

    ordered = sorted(nodes)
    voters = first_voters(ordered, min(replication_factor, len(ordered)), hosts)
    shards = []
    for number in range(shard_count + 1):
        start = 0
        end = 0
        if number != SYSTEM_SHARD:
            start = HASH_SPACE * (number - 1) // shard_count
            end = HASH_SPACE * number // shard_count
        placements = tuple(Placement(ReplicaId(step), node) for step, node in enumerate(next(voters), 1))
        shards.append(Shard(ShardId(number), start, end, 1, placements))
    return ShardMap(MapState(1, len(ordered) + 1, tuple(shards)))
