"""Finds the shards that block draining or decommissioning a node or all nodes of a host, with the reason for each.

The check runs before a node's membership state changes, and again to show what remains. It errs on the side of blocking,
because operators would resort to force to end a decommission that cannot finish.

Invariant: if no shard blocks, every shard on the node can keep its quorum and place all its voters on currently responsive
nodes.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Set
from dataclasses import dataclass

from cluster.ids import NodeId, ShardId
from cluster.shard.map.map import Shard


class Impairment(enum.Enum):
    """The way in which a shard would be impaired if it lost its replica on one node. The values are shown to operators."""

    QUORUM = "below quorum"
    REPLICAS = "below its replication factor"
    LEADER = "without a leader"


@dataclass(frozen=True, slots=True)
class Blocker:
    """A shard that prevents a node from being drained or decommissioned.

    why: the explanation for operators.
    """

    shard: ShardId
    lack: Impairment
    why: str


@dataclass(frozen=True, slots=True)
class RemainingNodes:
    """The state of the nodes that remain when some are drained or decommissioned.

    alive: the responsive nodes.
    able: the subset that may lead shards and receive replicas.
    replication_factor: the desired number of voters per shard.
    """

    alive: frozenset[NodeId]
    able: frozenset[NodeId]
    replication_factor: int


def blocks_drain(nodes: Set[NodeId], shards: Iterable[Shard], others: RemainingNodes) -> list[Blocker]:
    """Return the shards that no other node could lead."""
    found = []
    for shard, stay in _shards_with_voter_on(nodes, shards):
        if not stay & others.able:
            found.append(
                Blocker(
                    shard.shard,
                    Impairment.LEADER,
                    f"its other voters ({_names(stay)}) are dead or also drained, and cannot lead it",
                )
            )
    return found


def blocks_decommission(
    nodes: Set[NodeId], shards: Iterable[Shard], others: RemainingNodes, *, answering: Set[NodeId]
) -> list[Blocker]:
    """Return the shards that would lose their quorum or have too few voters. `answering` has the live ones of `nodes`."""
    blockers = []
    for shard, stay in _shards_with_voter_on(nodes, shards):
        voters = len(shard.replicas)
        living = len(stay & others.alive) + sum(placement.node in answering for placement in shard.replicas)
        wanted = min(others.replication_factor, voters)
        spare = others.able - stay

        if living < voters // 2 + 1:
            why = f"{living} of its {voters} voters are alive, but a membership change needs {voters // 2 + 1}"
            blockers.append(Blocker(shard.shard, Impairment.QUORUM, why))
        elif len(stay & others.alive) + min(len(spare), max(0, wanted - len(stay))) < wanted // 2 + 1:
            why = f"too few of its remaining voters are alive ({_names(stay & others.alive)})"
            blockers.append(Blocker(shard.shard, Impairment.QUORUM, why))
        elif len(stay) + len(spare) < wanted:
            why = f"it should have {wanted} voters, but too few nodes can take a replica (remaining voters: {_names(stay)})"
            blockers.append(Blocker(shard.shard, Impairment.REPLICAS, why))
    return blockers


def _shards_with_voter_on(nodes: Set[NodeId], shards: Iterable[Shard]) -> list[tuple[Shard, frozenset[NodeId]]]:
    """The shards with a voter on one of the nodes, each with the nodes of its other voters."""
    return [
        (shard, frozenset(placement.node for placement in shard.replicas if placement.node not in nodes))
        for shard in sorted(shards, key=lambda shard: shard.shard)
        if any(placement.node in nodes for placement in shard.replicas)
    ]


def _names(nodes: Iterable[NodeId]) -> str:
    return ", ".join(sorted(nodes)) or "none"
