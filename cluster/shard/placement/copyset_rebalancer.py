"""Rebalances a large cluster by moving shards between copysets, in rounds.

Moving only from the fullest node to the emptiest (`balance`) would make every new node a partner of all others. A round instead
gives shards a destination in the layout of `copysets`, and moves them there one replica at a time. The destinations are only in
memory: when the controller or the eligible nodes change, a new round starts from wherever the shards are.

Rebalancing terminates. A round leaves every shard within a cell, so the next one must either form more cells or lower the
highest replica counts.

Invariants: a round starts only if `balance` would move a replica, so a balanced cluster stays as it is, however scattered. The
cost of a round is proportional to the imbalance. No move co-locates more of a shard's voters.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterator
from itertools import islice
from typing import Final

from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.placement import balance, copysets
from cluster.shard.placement.copysets import Copyset
from cluster.shard.placement.draft import Draft, replace_voter
from cluster.shard.placement.plan import Cause, Move

COST_FACTOR_MAX: Final = 4
"""The maximum ratio of a round's moves to those that even counts require, plus the replicas of one node."""


class CopysetRebalancer:
    """The replica rebalancer of one controller. It leaves small clusters, and those too scattered for a round, to `balance`."""

    def __init__(self) -> None:
        self._conditions: tuple[object, ...] = ()
        self._destinations: dict[ShardId, Copyset] = {}
        self._by_count = False
        """Whether `balance` takes over after the current round."""
        self._optimal: tuple[Counter[Copyset], Counter[NodeId]] | None = None
        """The last placement that no round could improve. Unequal zones always look uneven, and a layout is expensive."""

    def observe(self, draft: Draft) -> None:
        """Abandon the round if the conditions for which it was planned have changed."""
        view = draft.view
        factor = draft.view.settings.replication_factor
        targets = [(node, view.nodes[node].labels) for node in draft.targets]
        conditions = (view.term, targets, draft.awaits_regions, len(view.shards), factor)
        if conditions != self._conditions:
            self._conditions = conditions
            self._destinations = {}
            self._by_count = not draft.uses_copysets
            self._optimal = None

    def is_uneven(self, draft: Draft, shards: list[ShardId]) -> Generator[None, None, bool]:
        """Return whether replicas are waiting to be rebalanced. `shards` lists the movable shards besides `Draft.at_rest`."""
        if draft.awaits_regions:
            return False
        yield from self._update(draft, shards)
        return bool(self._destinations) or (self._by_count and (yield from balance.is_uneven(draft, shards)))

    def rebalance(self, draft: Draft, shards: list[ShardId]) -> Iterator[None]:
        """Order rebalancing moves, up to the concurrency limits."""
        if draft.awaits_regions:
            return
        yield from self._update(draft, shards)
        if self._by_count and not self._destinations:
            yield from balance.balance_replicas(draft, shards)
        for shard, destination in self._destinations.items():
            report = draft.known[shard]
            assert report.place.leader is not None, "only leaders report"
            if shard not in draft.explained and report.stable and draft.room_to_send(report.place.leader):
                for joining in sorted(destination, key=lambda node: draft.replicas[node]):
                    if draft.room_at(joining) and (leaving := self.voter_to_replace(draft, shard, joining)) is not None:
                        draft.move(shard, leaving, joining, Cause.REPLICAS, self.why(shard, leaving, joining))
                        break
            yield

    def voter_to_replace(self, draft: Draft, shard: ShardId, joining: NodeId) -> NodeId | None:
        """Return the voter that a replica on `joining` should replace for rebalancing, or None."""
        if draft.awaits_regions:
            return None
        report = draft.known[shard]
        destination = self._destinations.get(shard)
        if destination is None:
            return balance.voter_to_replace(draft, report, joining)
        voters = report.voters
        if joining in voters or joining not in destination:
            return None
        now = draft.crowding(voters)
        able = [
            node for node in voters if node not in destination and draft.crowding(replace_voter(voters, node, joining)) <= now
        ]
        return min(able, key=lambda node: (node == report.place.leader, node), default=None)

    def why(self, shard: ShardId, leaving: NodeId, joining: NodeId) -> str:
        """Return the explanation of a rebalancing move for operators."""
        if shard in self._destinations:
            return f"rebalancing assigns it to {', '.join(self._destinations[shard])}"
        return f"{leaving} holds more replicas than {joining}"

    def _update(self, draft: Draft, shards: list[ShardId]) -> Iterator[None]:
        """Drop the destinations that are reached or blocked. If none remain, start the next round once all moves have ended."""
        for shard, destination in list(self._destinations.items()):
            report = draft.known[shard]
            blocked = shard in draft.explained and shard not in draft.orders
            if blocked or (report.stable and set(report.voters) == set(destination)):
                del self._destinations[shard]
            yield
        repairing = any(isinstance(order, Move) and order.shard != SYSTEM_SHARD for order in draft.orders.values())
        if not (self._destinations or self._by_count or repairing) and (yield from balance.is_uneven(draft, shards)):
            yield from self._start_round(draft, shards)

    def _start_round(self, draft: Draft, shards: list[ShardId]) -> Iterator[None]:
        factor = draft.view.settings.replication_factor
        current, tied = yield from _movable(draft, shards)
        used = Counter(current.values())
        before = copysets.replica_counts(used)
        pinned = draft.replicas - before
        if (used, pinned) == self._optimal:
            return
        # The partners of an unavailable node keep their cell for its return.
        nodes = [node for node in draft.targets if before[node] or 2 * pinned[node] < draft.fair_share]
        cells = yield from copysets.find_cells(draft, nodes, used)
        if not cells or any(tied[node] > 2 * draft.fair_share for node in draft.targets):
            self._by_count = True
            return
        layout = yield from copysets.fill_cells(draft, cells, len(current), pinned)
        after = copysets.replica_counts(layout)
        cell_of = {node: number for number, cell in enumerate(cells) for node in cell}
        within_cells = all(len({cell_of[node] for node in copyset}) == 1 for copyset in used)
        if within_cells and _descending(after + pinned) >= _descending(before + pinned):
            self._optimal = used, pinned
            return
        destinations = yield from copysets.assign(current, layout, factor)
        cost = sum(len(set(destination).difference(current[shard])) for shard, destination in destinations.items())
        required = (after - before).total()
        # An abandoned round can leave about one shard per node between two cells.
        if cost > COST_FACTOR_MAX * (required + draft.fair_share) + len(nodes):
            destinations = dict(islice(destinations.items(), required))
            self._by_count = True
        self._destinations = destinations


def _movable(draft: Draft, shards: list[ShardId]) -> Generator[None, None, tuple[dict[ShardId, Copyset], Counter[NodeId]]]:
    """Return the copysets of the shards that can move as a whole, and each node's replicas of those that cannot.

    A shard cannot if one of its voters must stay, for example on a drained node.
    """
    targets = set(draft.targets)
    factor = draft.view.settings.replication_factor
    current = {}
    tied: Counter[NodeId] = Counter()
    for shard in sorted(set(shards).union(*draft.at_rest.values()) - {SYSTEM_SHARD}):
        voters = draft.known[shard].voters
        if len(voters) == factor and targets.issuperset(voters):
            current[shard] = tuple(sorted(voters))
        else:
            tied.update(voters)
        yield
    return current, tied


def _descending(counts: Counter[NodeId]) -> list[int]:
    return sorted(counts.values(), reverse=True)
