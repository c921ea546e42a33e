"""Computes how many more nodes can fail before a shard loses its quorum, given the nodes that are already down.

A shard needs a majority of its voters, and in joint consensus a majority of both the old and the new voters. It thus has one or
two sets of nodes, and loses its quorum exactly when one set loses more nodes than it can spare. The failures considered are
those of arbitrary nodes, and of a whole zone or host.

The results are exact. Each distinct set is evaluated once, and thousands of shards share only a few sets.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping, Set
from dataclasses import dataclass

from cluster.ids import SYSTEM_SHARD, NodeId, ShardId

Voters = tuple[frozenset[NodeId], ...]
"""The nodes of a shard's voters. In joint consensus, a second set holds those of the old voters."""
TOLERANT_VOTERS_MIN = 3
"""The fewest voters that survive a failure. The system shard has that many even if the replication factor is lower."""


@dataclass(frozen=True, slots=True)
class Loss:
    """The effect on shard quorums if a whole failure domain (a zone or a host) goes down.

    failures_tolerated: the largest number of nodes in this domain that can fail without stopping a shard, whichever nodes they
    are.
    stops: the shards that lose their quorum if the whole domain fails, sorted.
    why: the explanation of why the first shard in `stops` loses its quorum.
    """

    place: str
    nodes: tuple[NodeId, ...]
    failures_tolerated: int
    stops: tuple[ShardId, ...]
    why: str


class Tolerance:
    """Computes a cluster's current fault tolerance from the voters of its shards and the set of live nodes.

    A shard that has already lost its quorum appears only in `stopped`.
    """

    def __init__(self, shards: Iterable[tuple[ShardId, Voters]], alive: Iterable[NodeId]) -> None:
        self._alive = frozenset(alive)
        self._shards: dict[Voters, list[ShardId]] = {}
        for shard, voters in shards:
            self._shards.setdefault(voters, []).append(shard)
        self.stopped = tuple(
            sorted(shard for voters, held in self._shards.items() if self._spare(voters) < 0 for shard in held)
        )
        """The shards that currently have no quorum."""

    @property
    def failures(self) -> int:
        """The number of arbitrary nodes that can still fail before a shard loses its quorum, or 0 if one already has."""
        return max(0, min(map(self._spare, self._shards), default=0))

    @property
    def copies(self) -> int:
        """The smallest number of live voters of any shard."""
        return min((len(each & self._alive) for voters in self._shards for each in voters), default=0)

    def without(self, nodes: Iterable[NodeId]) -> dict[ShardId, str]:
        """Return the shards that would lose their quorum if all of `nodes` failed, each with an explanation for operators."""
        gone = frozenset(nodes) & self._alive
        found = {}
        for voters, shards in self._shards.items():
            if self._spare(voters) >= 0:
                why = next((_why(each, self._alive, gone) for each in voters if _spare(each, self._alive - gone) < 0), "")
                if why:
                    found.update(dict.fromkeys(shards, why))
        return dict(sorted(found.items()))

    def places(self, places: Mapping[NodeId, str]) -> list[Loss]:
        """Return the effect of losing each failure domain, sorted by name. `places` maps nodes to zones or hosts, or to ""."""
        nodes: dict[str, list[NodeId]] = {}
        for node, place in sorted(places.items()):
            if place:
                nodes.setdefault(place, []).append(node)
        return [self._loss(place, tuple(there)) for place, there in sorted(nodes.items())]

    def misplaced(self, hosts: Mapping[NodeId, Hashable], able: Set[NodeId], factor: int) -> dict[Hashable, set[ShardId]]:
        """Return, by host, the shards that depend on it for their majority although another placement would depend on none.

        hosts: the host of each node. Any other node has a host of its own.
        able: the nodes that may receive replicas.
        factor: the replication factor.
        """
        found: dict[Hashable, set[ShardId]] = {}
        for voters, shards in self._shards.items():
            for each in voters:
                counts = Counter(hosts.get(node, node) for node in each)
                for host in [host for host, count in counts.items() if count > 1 and 2 * count >= len(each)]:
                    room = Counter(hosts.get(node, node) for node in each | able).values()
                    data, system = _can_separate(factor, room), _can_separate(max(factor, TOLERANT_VOTERS_MIN), room)
                    if avoidable := [shard for shard in shards if (system if shard == SYSTEM_SHARD else data)]:
                        found.setdefault(host, set()).update(avoidable)
        return found

    def _loss(self, place: str, nodes: tuple[NodeId, ...]) -> Loss:
        there = self._alive.intersection(nodes)
        sets = {each for voters in self._shards if self._spare(voters) >= 0 for each in voters}
        spares = [spare for each in sets if len(each & there) > (spare := _spare(each, self._alive))]
        stops = self.without(nodes)
        return Loss(place, nodes, min(spares, default=len(there)), tuple(stops), next(iter(stops.values()), ""))

    def _spare(self, voters: Voters) -> int:
        return min(_spare(each, self._alive) for each in voters)


def _spare(voters: frozenset[NodeId], alive: frozenset[NodeId]) -> int:
    """Return how many more of these voters can fail. The result is negative if they already have no majority."""
    return len(voters & alive) - (len(voters) // 2 + 1)


def _can_separate(voters: int, room: Iterable[int]) -> bool:
    """Return whether hosts with these numbers of nodes can hold that many voters, each host fewer than half."""
    return sum(min(nodes, (voters - 1) // 2) for nodes in room) >= voters


def _why(voters: frozenset[NodeId], alive: frozenset[NodeId], gone: frozenset[NodeId]) -> str:
    away = f", with {_names(voters - alive)} already down" if voters - alive else ""
    return f"{len(voters & gone)} of its {len(voters)} voters would be lost ({_names(voters & gone)}){away}"


def _names(nodes: Iterable[NodeId]) -> str:
    return ", ".join(sorted(nodes))
