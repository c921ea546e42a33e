"""Rebalances the number of replicas per node.

A replica moves to a node that has at least two fewer, unless that would co-locate more of its shard's voters. Each move reduces
the sum of the squared counts, so rebalancing terminates. At that point, no move is possible between two nodes whose counts
differ by more than one.

Invariant: no shard is rebalanced while it needs repair, or while any shard is unknown, because a node with unknown replicas
would appear empty.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator

from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.placement.draft import Draft, replace_voter
from cluster.shard.placement.plan import Cause
from cluster.shard.placement.view import ShardNodes, ShardReport


def balance_replicas(draft: Draft, shards: list[ShardId]) -> Iterator[None]:
    """Order moves that even out the replica counts, up to the concurrency limits. Yields after each pair of nodes.

    shards: the movable shards in addition to `Draft.at_rest`.
    """
    movable = _MoveSearch(draft, shards)
    while (found := (yield from movable.next())) is not None:
        shard, leaving, joining = found
        why = f"{leaving} holds {draft.replicas[leaving]} replicas and {joining} holds {draft.replicas[joining]}"
        draft.move(shard, leaving, joining, Cause.REPLICAS, why)


def is_uneven(draft: Draft, shards: list[ShardId]) -> Generator[None, None, bool]:
    """Return whether `balance_replicas` would order a move."""
    return (yield from _MoveSearch(draft, shards).next()) is not None


class _MoveSearch:
    """A search for replicas whose move would even out the replica counts of the nodes.

    Shards whose leader and members are on the same nodes (`ShardNodes`) are interchangeable, so the search compares groups of
    such shards instead of single shards.
    """

    def __init__(self, draft: Draft, shards: list[ShardId]) -> None:
        self._draft = draft
        self._held: dict[NodeId, dict[ShardNodes, list[ShardId]]] = {node: {} for node in draft.targets}
        """For each node and `ShardNodes`, the shards that may move off the node. The last one moves first."""
        self._hopeless: set[tuple[NodeId, NodeId]] = set()
        """Pairs of nodes between which no replica can move, regardless of other orders."""

        counts = [draft.replicas[node] for node in draft.targets]
        if not counts or max(counts) - min(counts) < 2:
            return  # the counts are even, so skip indexing thousands of shards

        by_placement = {placement: list(at_rest) for placement, at_rest in draft.at_rest.items()}
        for shard in shards:
            if shard != SYSTEM_SHARD:
                by_placement.setdefault(draft.known[shard].place, []).append(shard)

        for placement, movable in by_placement.items():
            movable.sort(reverse=True)
            for voter in placement.voters:
                if voter in self._held:
                    self._held[voter][placement] = movable

    def next(self) -> Generator[None, None, tuple[ShardId, NodeId, NodeId] | None]:
        """Return the next useful move as (shard, source node, target node), or None."""
        counts = self._draft.replicas
        for leaving in sorted(self._held, key=lambda node: (-counts[node], node)):
            for joining in sorted(self._held, key=lambda node: (counts[node], node)):
                if counts[leaving] - counts[joining] < 2:
                    break
                if (leaving, joining) in self._hopeless or not self._draft.room_at(joining):
                    continue
                shard = self._between(leaving, joining)
                if shard is not None:
                    return shard, leaving, joining
                self._hopeless.add((leaving, joining))
                yield
        return None

    def _between(self, leaving: NodeId, joining: NodeId) -> ShardId | None:
        """Return a shard whose replica may move between these nodes, preferring one that the source node does not lead."""
        draft = self._draft
        found = []
        for placement, shards in self._held[leaving].items():
            while shards and shards[-1] in draft.orders:
                shards.pop()
            assert placement.leader is not None, "only leaders report"
            if not shards or joining in placement.members or not draft.room_to_send(placement.leader):
                continue
            if _keeps_distance(draft, placement.voters, leaving, joining):
                found.append((placement.leader == leaving, shards[-1]))
        return min(found)[1] if found else None


def _keeps_distance(draft: Draft, voters: tuple[NodeId, ...], leaving: NodeId, joining: NodeId) -> bool:
    """Return whether a move co-locates no more of a shard's voters than before."""
    return draft.crowding(replace_voter(voters, leaving, joining)) <= draft.crowding(voters)


def voter_to_replace(draft: Draft, report: ShardReport, learner: NodeId) -> NodeId | None:
    """Return the voter that a learner from an earlier plan should replace for rebalancing, or None."""
    able = [
        voter
        for voter in report.voters
        if voter in draft.targets
        and draft.replicas[voter] - draft.replicas[learner] >= 2
        and _keeps_distance(draft, report.voters, voter, learner)
    ]
    return min(able, key=lambda node: (node == report.status.leader, -draft.replicas[node], node), default=None)
