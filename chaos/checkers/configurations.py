"""Tracks the Raft configurations in each shard's log, and checks that successive configurations overlap.

Two configurations with disjoint majorities can elect two leaders and commit different entries (Ongaro's correction of
single-server changes, 2015). Every quorum of a committed configuration must therefore overlap every quorum of its predecessor.
In addition, the ID of a removed replica must never be reused (trap 12).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import combinations

from chaos.checkers.violation import Violation
from cluster.errors import InvalidRequest
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.raft import configuration
from cluster.raft.core import Raft
from cluster.raft.messages import Configuration
from cluster.raft.quorum import majority
from cluster.shard.map.map import ShardMap

FIRST = LogIndex(0)
"""The index assigned to a shard's initial configuration, which has no log entry."""


def is_quorum(replicas: Collection[ReplicaId], of: Configuration) -> bool:
    """Whether these replicas are a quorum: a majority of the voters, and in a joint configuration also of the outgoing ones."""
    for voters in (of.voters, of.outgoing):
        if voters and sum(voter in replicas for voter in voters) < majority(len(voters)):
            return False
    return True


def overlap(one: Configuration, other: Configuration) -> bool:
    """Whether every quorum of one configuration overlaps every quorum of the other.

    Groups are small, so this tries them all.
    """
    return all(not is_quorum(_rest(other, quorum), other) for quorum in _quorums(one))


def _quorums(of: Configuration) -> Iterator[frozenset[ReplicaId]]:
    voters = configuration.voters_of(of)
    for size in range(1, len(voters) + 1):
        for some in combinations(voters, size):
            if is_quorum(some, of):
                yield frozenset(some)


def _rest(of: Configuration, taken: frozenset[ReplicaId]) -> frozenset[ReplicaId]:
    return frozenset(configuration.voters_of(of)) - taken


class Configurations:
    """The history of every shard's Raft configurations, used to check that successive quorums overlap.

    `Consensus` reports each configuration entry when it is written and when it is committed.
    """

    def __init__(self, first: ShardMap) -> None:
        self._written: dict[ShardId, dict[tuple[LogIndex, Term], Configuration]] = {}
        self._committed: dict[ShardId, list[tuple[LogIndex, Configuration]]] = {}
        self._highest: dict[ShardId, ReplicaId] = {}
        for shard in first.shards:
            places = tuple(sorted((place.replica, place.node) for place in shard.replicas))
            voters = tuple([replica for replica, _ in places])
            self._written[shard.shard] = {}
            self._committed[shard.shard] = [(FIRST, Configuration(voters, places=places))]
            self._highest[shard.shard] = max(voters)

    def began(self, shard: ShardId, index: LogIndex, first: Configuration) -> None:
        """Record a shard that a split created. index: the split's entry. first: the shard's initial configuration."""
        if shard not in self._written:
            self._written[shard] = {}
            self._committed[shard] = [(index, first)]
            self._highest[shard] = max(configuration.members_of(first))

    def written(self, shard: ShardId, index: LogIndex, term: Term, payload: bytes) -> None:
        """Record a configuration entry that was written to a disk."""
        try:
            self._written[shard][(index, term)] = configuration.decode(payload)
        except InvalidRequest as error:
            raise Violation("configurations", f"entry {index} of shard {shard}: {error}") from error

    def committed(self, shard: ShardId, index: LogIndex, term: Term) -> None:
        """Check a committed configuration against its predecessor. Must be called in log order."""
        made = self._written[shard][(index, term)]
        before_index, before = self._committed[shard][-1]
        if not overlap(before, made):
            raise Violation(
                "configurations",
                f"entry {index} of shard {shard} sets the configuration {made}, "
                f"which has a quorum disjoint from a quorum of {before} in entry {before_index}",
            )
        born = [member for member in configuration.members_of(made) if member not in configuration.members_of(before)]
        if born and min(born) <= self._highest[shard]:
            raise Violation("configurations", f"entry {index} of shard {shard} reuses one of the replica IDs {born}")
        self._highest[shard] = max(self._highest[shard], *configuration.members_of(made))
        self._committed[shard].append((index, made))

    def newest(self, shard: ShardId) -> Configuration:
        """The newest committed configuration."""
        return self._committed[shard][-1][1]

    def of(self, shard: ShardId, raft: Raft, index: LogIndex) -> Configuration:
        """The configuration that was in force in a replica's log after entry `index`."""
        for (at, term), made in sorted(self._written[shard].items(), reverse=True):
            if raft.snapshot.index < at <= index and raft.term_of(at) == term:
                return made
        return self.at_snapshot(shard, raft.snapshot.index)

    def at_snapshot(self, shard: ShardId, index: LogIndex) -> Configuration:
        """The configuration that was in force at a committed entry."""
        for at, made in reversed(self._committed[shard]):
            if at <= index:
                return made
        raise Violation("configurations", f"a replica of shard {shard} is at entry {index}, before the shard's first entry")

    def possible(self, shard: ShardId, index: LogIndex) -> list[Configuration]:
        """The configurations whose quorum may have committed entry `index`.

        Any leader may have committed the entry, using the newest configuration in its own log.
        """
        before = self.at_snapshot(shard, index)
        return [before, *[made for (at, _), made in self._written[shard].items() if at >= index]]

    def node_of(self, shard: ShardId, replica: ReplicaId) -> NodeId | None:
        """The node that holds or held a replica."""
        for _, made in reversed(self._committed[shard]):
            for member, node in made.places:
                if member == replica:
                    return node
        for made in self._written[shard].values():
            for member, node in made.places:
                if member == replica:
                    return node
        return None
