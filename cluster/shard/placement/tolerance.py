"""Computes how many more nodes can fail before a shard loses its quorum, given the nodes that are already down.

A shard needs a majority of its voters, and in joint consensus a majority of both the old and the new voters. It thus has one or
two sets of nodes, and loses its quorum exactly when one set loses more nodes than it can spare. The failures considered are
those of arbitrary nodes, and of a whole region, zone or host.

The results are exact. Each distinct set is evaluated once, and thousands of shards share only a few sets.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass

from cluster.ids import SYSTEM_SHARD, NodeId, ShardId

Voters = tuple[frozenset[NodeId], ...]
"""The nodes of a shard's voters. In joint consensus, a second set holds those of the old voters."""
TOLERANT_VOTERS_MIN = 3
"""The fewest voters that survive a failure. The system shard has that many even if the replication factor is lower."""


@dataclass(frozen=True, slots=True)
class Loss:
    """The effect on shard quorums if a whole failure domain (a region, zone or host) goes down.

    failures_tolerated: the largest number of nodes in this domain that can fail without stopping a shard, whichever nodes they
    are.
    stops: the shards that have no quorum once the whole domain has failed, sorted. They include those that have none already.
    why: the explanation of why the first shard in `stops` has no quorum.
    """

    place: str
    nodes: tuple[NodeId, ...]
    failures_tolerated: int
    stops: tuple[ShardId, ...]
    why: str


class Tolerance:
    """Computes a cluster's current fault tolerance from the voters of its shards and the set of live nodes.

    faulty: returns the nodes whose replicas of a shard do not count toward its quorum, even if they are alive.
    """

    def __init__(
        self,
        shards: Iterable[tuple[ShardId, Voters]],
        alive: Iterable[NodeId],
        faulty: Callable[[ShardId], frozenset[NodeId]] = lambda shard: frozenset(),
    ) -> None:
        self._alive = frozenset(alive)
        alike: dict[tuple[Voters, frozenset[NodeId]], list[ShardId]] = {}
        for shard, voters in shards:
            alike.setdefault((voters, faulty(shard)), []).append(shard)
        self._sets = [(each, (each & self._alive) - out, held) for (voters, out), held in alike.items() for each in voters]
        """Each set of voters, with those of them that work, and its shards."""
        self.stopped = tuple(
            sorted({shard for voters, working, held in self._sets if _spare(voters, working) < 0 for shard in held})
        )
        """The shards that currently have no quorum."""

    @property
    def failures(self) -> int:
        """The number of arbitrary nodes that can still fail before a shard loses its quorum, or 0 if one already has."""
        return max(0, min((_spare(voters, working) for voters, working, _ in self._sets), default=0))

    @property
    def copies(self) -> int:
        """The smallest number of working voters of any shard."""
        return min((len(working) for _, working, _ in self._sets), default=0)

    def without(self, nodes: Iterable[NodeId]) -> dict[ShardId, str]:
        """Return the shards that have a quorum, but would lose it if all of `nodes` failed, each with an explanation."""
        stopped = set(self.stopped)
        return {shard: why for shard, why in self._stopped_without(frozenset(nodes)).items() if shard not in stopped}

    def domain_losses(self, domains: Mapping[NodeId, str]) -> list[Loss]:
        """Return the effect of losing each failure domain, sorted by name. `domains` maps nodes to their domains, or to ""."""
        nodes: dict[str, list[NodeId]] = {}
        for node, domain in sorted(domains.items()):
            if domain:
                nodes.setdefault(domain, []).append(node)
        return [self.loss(domain, there) for domain, there in sorted(nodes.items())]

    def loss(self, domain: str, nodes: Sequence[NodeId]) -> Loss:
        """Return the effect of losing the failure domain that consists of `nodes`."""
        there = self._alive.intersection(nodes)
        spares = [spare for voters, working, _ in self._sets if len(working & there) > (spare := _spare(voters, working))]
        stops = self._stopped_without(there)
        return Loss(domain, tuple(nodes), max(0, min(spares, default=len(there))), tuple(stops), next(iter(stops.values()), ""))

    def find_misplaced(self, hosts: Mapping[NodeId, Hashable], able: Set[NodeId], factor: int) -> dict[Hashable, set[ShardId]]:
        """Return, by host, the shards that depend on it for their majority although another placement would depend on none.

        hosts: the host of each node. Any other node has a host of its own.
        able: the nodes that may receive replicas.
        factor: the replication factor.
        """
        found: dict[Hashable, set[ShardId]] = {}
        for voters, _, shards in self._sets:
            counts = Counter(hosts.get(node, node) for node in voters)
            for host in [host for host, count in counts.items() if count > 1 and 2 * count >= len(voters)]:
                room = Counter(hosts.get(node, node) for node in voters | able).values()
                data = _can_separate(factor, room)
                system = _can_separate(max(factor, TOLERANT_VOTERS_MIN), room)
                if avoidable := [shard for shard in shards if (system if shard == SYSTEM_SHARD else data)]:
                    found.setdefault(host, set()).update(avoidable)
        return found

    def _stopped_without(self, gone: frozenset[NodeId]) -> dict[ShardId, str]:
        found: dict[ShardId, str] = {}
        for voters, working, shards in reversed(self._sets):  # the new voters of a joint configuration take precedence
            if _spare(voters, working - gone) < 0:
                found.update(dict.fromkeys(shards, _why(voters, self._alive, working, gone)))
        return dict(sorted(found.items()))


def _spare(voters: frozenset[NodeId], alive: frozenset[NodeId]) -> int:
    """Return how many more of these voters can fail. The result is negative if they already have no majority."""
    return len(voters & alive) - (len(voters) // 2 + 1)


def _can_separate(voters: int, room: Iterable[int]) -> bool:
    """Return whether hosts with these numbers of nodes can hold that many voters, each host fewer than half."""
    return sum(min(nodes, (voters - 1) // 2) for nodes in room) >= voters


def _why(voters: frozenset[NodeId], alive: frozenset[NodeId], working: frozenset[NodeId], gone: frozenset[NodeId]) -> str:
    states = (("down", voters - alive), ("out of service", (voters & alive) - working))
    already = " and ".join(f"{_names(nodes)} already {state}" for state, nodes in states if nodes)
    if _spare(voters, working) < 0:
        return f"it has no majority of its {len(voters)} voters, with {already}"
    lost = f"{len(working & gone)} of its {len(voters)} voters would be lost ({_names(working & gone)})"
    return f"{lost}, with {already}" if already else lost


def _names(nodes: Iterable[NodeId]) -> str:
    return ", ".join(sorted(nodes))
