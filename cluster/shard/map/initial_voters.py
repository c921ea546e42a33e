"""Chooses the voters of the initial shard map.

A node that replaces its store computes this map again, so the result for given arguments must never change.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import cycle

from cluster.ids import NodeId


def first_voters(nodes: list[NodeId], copies: int, hosts: Mapping[NodeId, str]) -> Iterator[list[NodeId]]:
    """Yield the voters of the system shard, and then those of any number of other shards.

    hosts: the host of each node. If it is empty, the system shard is on every node, and the others are assigned round-robin.
    """
    yield _system_voters(nodes, copies, hosts) if hosts else nodes
    held: Counter[NodeId] = Counter()
    for rotated in cycle([nodes[start:] + nodes[:start] for start in range(len(nodes))]):
        voters = _spread(rotated, copies, hosts, held) if hosts else rotated[:copies]
        held.update(voters)
        yield voters


def _system_voters(nodes: list[NodeId], copies: int, hosts: Mapping[NodeId, str]) -> list[NodeId]:
    """Return as many nodes as possible such that no host has half of them, or all nodes if there is no such choice."""
    for count in range(len(nodes), copies - 1, -1):
        voters = _spread(nodes, count, hosts, Counter())
        if 2 * max(Counter(hosts[node] for node in voters).values()) < count:
            return voters
    return nodes


def _spread(nodes: list[NodeId], count: int, hosts: Mapping[NodeId, str], held: Counter[NodeId]) -> list[NodeId]:
    """Choose `count` nodes, starting with the first. Prefers the hosts with the fewest so far, and then the emptiest nodes."""
    chosen = [nodes[0]]
    used = [hosts[nodes[0]]]
    while len(chosen) < count:
        best = min((node for node in nodes if node not in chosen), key=lambda node: (used.count(hosts[node]), held[node]))
        chosen.append(best)
        used.append(hosts[best])
    return chosen
