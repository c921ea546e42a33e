"""Computes a balanced layout of replicas with few copysets (Cidon et al., 2013). A copyset is the nodes of a shard's voters.

If replicas are scattered, almost any two nodes share a shard, so almost any two failures cost some shard its majority. The
layout therefore partitions the nodes into small cells, and keeps each shard within one cell. The number of copysets then
depends on the number of nodes, and not on the number of shards.

Cells are not stored. They are derived from the copysets in use, so a node that joins or leaves changes only a few of them.

Invariant: every copyset of the layout separates failure domains as well as any set of eligible nodes could.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Generator, Iterable, Mapping
from itertools import combinations

from cluster.ids import NodeId, ShardId
from cluster.shard.placement.draft import Draft

Copyset = tuple[NodeId, ...]
"""The nodes of a shard's voters, sorted."""
Cell = list[NodeId]
"""Nodes that share shards only with each other."""


def replica_counts(copysets: Mapping[Copyset, int]) -> Counter[NodeId]:
    """Return the number of replicas on each node, given the number of shards on each copyset."""
    counts: Counter[NodeId] = Counter()
    for copyset, shards in copysets.items():
        for node in copyset:
            counts[node] += shards
    return counts


def find_cells(draft: Draft, nodes: list[NodeId], used: Counter[Copyset]) -> Generator[None, None, list[Cell]]:
    """Partition nodes into cells. The result is empty if they are not separated well enough to form one.

    The most used disjoint copysets each start a cell. The other nodes form new cells while they can, and the rest are added to
    existing ones.
    """
    factor = draft.view.settings.replication_factor
    best = draft.crowding(_choose_copyset(draft, draft.targets, lambda node, chosen: ()))
    shared: defaultdict[NodeId, Counter[NodeId]] = defaultdict(Counter)
    cells: list[Cell] = []
    free = set(nodes)
    for copyset in sorted(used, key=lambda each: (-used[each], each)):
        for node in copyset:
            shared[node].update(dict.fromkeys(copyset, used[copyset]))
        if free.issuperset(copyset) and draft.crowding(copyset) == best:
            cells.append(list(copyset))
            free.difference_update(copyset)
        yield

    def affinity(node: NodeId, others: Iterable[NodeId]) -> int:
        return sum(shared[node][other] for other in others)

    views = draft.view.nodes
    region_of = draft.domains.levels["region"]
    zone_of = draft.domains.levels["zone"]
    regions = Counter(region_of[node] for node in free)
    zones = Counter(zone_of[node] for node in free)
    hosts = Counter(views[node].host for node in free)

    def preference(node: NodeId, chosen: Copyset) -> tuple[int, ...]:
        # Use up the largest domains first, because nodes that are left over in one of them cannot form a cell.
        return -regions[region_of[node]], -zones[zone_of[node]], -affinity(node, chosen), -hosts[views[node].host]

    while len(free) >= factor and draft.crowding(copyset := _choose_copyset(draft, free, preference)) == best:
        cells.append(list(copyset))
        free.difference_update(copyset)
        regions.subtract(region_of[node] for node in copyset)
        zones.subtract(zone_of[node] for node in copyset)
        hosts.subtract(views[node].host for node in copyset)
        yield
    if not cells:
        return []
    size_max = math.ceil(len(nodes) / len(cells))
    for node in sorted(free, key=lambda node: (-shared[node].total(), node)):
        with_room = [cell for cell in cells if len(cell) < size_max]
        min(with_room, key=lambda cell: (-affinity(node, cell), draft.crowding((*cell, node)), len(cell))).append(node)
        yield
    return cells


def fill_cells(
    draft: Draft, cells: list[Cell], shards: int, pinned: Counter[NodeId]
) -> Generator[None, None, Counter[Copyset]]:
    """Return how many of the shards each copyset should have. Each shard in turn goes to the least loaded nodes of any cell.

    pinned: the number of other replicas on each node, which cannot move.
    """
    counts = pinned.copy()

    def offer(cell: Cell) -> tuple[list[int], int, Copyset, Cell]:
        copyset = _choose_copyset(draft, cell, lambda node, chosen: (counts[node],))
        growth = sum(counts[node] - draft.replicas[node] for node in cell)  # breaks ties in favor of fewer moves
        return sorted([counts[node] for node in copyset], reverse=True), growth, copyset, cell

    offers = sorted(map(offer, cells))
    layout: Counter[Copyset] = Counter()
    for _ in range(shards):
        _, _, copyset, cell = offers[0]
        layout[copyset] += 1
        counts.update(copyset)
        heapq.heapreplace(offers, offer(cell))
        yield
    return layout


def assign(
    current: Mapping[ShardId, Copyset], layout: Counter[Copyset], factor: int
) -> Generator[None, None, dict[ShardId, Copyset]]:
    """Return the destination of each shard that must move to reach a layout. Those that need the fewest moves come first."""
    room = layout.copy()
    unassigned = dict(current)
    destinations = {}

    for kept in range(factor, -1, -1):
        containing: dict[Copyset, list[Copyset]] = {}
        for copyset in +room:
            for part in combinations(copyset, kept):
                containing.setdefault(part, []).append(copyset)

        for shard, voters in list(unassigned.items()):
            fitting = (each for part in combinations(voters, kept) for each in containing.get(part, ()) if room[each])
            if (destination := next(fitting, None)) is not None:
                room[destination] -= 1
                del unassigned[shard]
                if destination != voters:
                    destinations[shard] = destination
            yield
    return destinations


def _choose_copyset(
    draft: Draft, nodes: Collection[NodeId], preference: Callable[[NodeId, Copyset], tuple[int, ...]]
) -> Copyset:
    """Return a copyset of these nodes with the best co-location score. A greedy choice finds it, because the domains nest.

    preference: the sort key that breaks ties, given a node and those chosen so far.
    """
    chosen: Copyset = ()
    for _ in range(draft.view.settings.replication_factor):
        ranked = [(draft.crowding((*chosen, node)), preference(node, chosen), node) for node in nodes if node not in chosen]
        chosen = (*chosen, min(ranked)[-1])
    return tuple(sorted(chosen))
