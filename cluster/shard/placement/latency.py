"""Estimates how long a shard's callers would wait for the network if each of its voters were the leader.

A call travels from its gateway to the leader, which then waits for its nearest majority. The cost of a voter is the mean of
these two round trips over the shard's recent calls. Those calls are only a sample, so comparisons allow for its sampling error.

Invariant: while no two nodes are far apart, no shard has costs, and every voter is as good a leader as any other.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from cluster.ids import NodeId
from cluster.shard.placement.view import ClusterView, ShardReport

FAR_MS: Final = 5.0
"""Two nodes are far apart if their round trip is at least this long. The zones of one region are nearer."""

WORSE_SHARE: Final = 0.15
"""A voter is worse than another if its cost is higher by this fraction, and by `FAR_MS`."""

EQUAL_SHARE: Final = WORSE_SHARE / 2
"""Costs that differ by at most this fraction are equal. The gap to `WORSE_SHARE` keeps two rules from undoing each other."""

STANDARD_ERRORS: Final = 3.0
"""The margin for sampling error. A few calls from two regions must not decide between those regions."""


@dataclass(frozen=True, slots=True)
class LeaderCosts:
    """The cost of each live voter of one shard as its leader.

    calls: the number of recent calls from each gateway.
    waits_ms: for each voter, how long a call from each of those gateways would wait.
    mean_ms: for each voter, the mean wait of all calls, which is its cost.
    """

    calls: tuple[int, ...]
    waits_ms: dict[NodeId, tuple[float, ...]]
    mean_ms: dict[NodeId, float]

    def is_worse(self, voter: NodeId, other: NodeId) -> bool:
        """Return whether `voter` is certainly a worse leader than `other`."""
        excess_ms = self.mean_ms[voter] - self.mean_ms[other]
        needed_ms = max(FAR_MS, WORSE_SHARE * self.mean_ms[other])
        return excess_ms >= needed_ms and excess_ms - self._error_ms(voter, other) >= needed_ms

    def is_best(self, voter: NodeId) -> bool:
        """Return whether `voter` is certainly as good a leader as any other."""
        return all(
            self.mean_ms[voter] + self._error_ms(voter, other) <= (1 + EQUAL_SHARE) * other_ms
            for other, other_ms in self.mean_ms.items()
        )

    def cheapest(self, voters: Collection[NodeId]) -> list[NodeId]:
        """Return those of `voters` whose costs equal the lowest among them, in the given order."""
        lowest_ms = min([self.mean_ms[voter] for voter in voters], default=0.0)
        return [voter for voter in voters if self.mean_ms[voter] <= (1 + EQUAL_SHARE) * lowest_ms]

    def _error_ms(self, voter: NodeId, other: NodeId) -> float:
        """Return the margin of error of the difference between two costs."""
        mean_ms = self.mean_ms[voter] - self.mean_ms[other]
        rows = zip(self.calls, self.waits_ms[voter], self.waits_ms[other], strict=True)
        squares = sum([calls * (one_ms - other_ms - mean_ms) ** 2 for calls, one_ms, other_ms in rows])
        return STANDARD_ERRORS * math.sqrt(squares) / sum(self.calls)


class Latencies:
    """The round trips in one view of the cluster, and the costs of leaders that follow from them.

    spans_regions: whether any two nodes, or a node and a router, may be far apart.
    """

    def __init__(self, view: ClusterView) -> None:
        self._view = view
        self.spans_regions = any(view.round_trips_ms.values())
        # Thousands of shards share a few distinct sets of voters.
        self._waits_ms: dict[tuple[tuple[NodeId, ...], NodeId], tuple[float, ...] | None] = {}

    def is_far(self, one: NodeId, other: NodeId) -> bool:
        """Return whether two nodes are known to be far apart."""
        return self.spans_regions and (self._round_trip_ms(one, other) or 0.0) >= FAR_MS

    def costs(self, report: ShardReport) -> LeaderCosts | None:
        """Return the costs of a shard's live voters, or None if it has no callers or a round trip is unknown."""
        if not report.callers or not self.spans_regions:
            return None
        by_gateway = []
        for gateway, _ in report.callers:
            key = (report.voters, gateway)
            if key not in self._waits_ms:
                self._waits_ms[key] = self._find_waits_ms(report.voters, gateway)
            found = self._waits_ms[key]
            if found is None:
                return None
            by_gateway.append(found)

        calls = tuple([count for _, count in report.callers])
        waits_ms = dict(zip(self._live(report.voters), zip(*by_gateway, strict=True), strict=True))
        mean_ms = {voter: _mean(each_ms, calls) for voter, each_ms in waits_ms.items()}
        return LeaderCosts(calls, waits_ms, mean_ms)

    def equals(self, report: ShardReport, voters: list[NodeId]) -> list[NodeId]:
        """Return those of `voters` that may take over a shard merely for balance, because its callers lose nothing.

        Without costs, the leader stays in its region. Its callers may only be pausing, and the controller need not know them.
        """
        if not self.spans_regions:
            return voters
        leader = report.place.leader
        assert leader is not None, "only leaders report"
        costs = self.costs(report)
        return [each for each in voters if not self.is_far(leader, each) or (costs is not None and costs.is_best(each))]

    def cheapest(self, report: ShardReport, voters: list[NodeId]) -> list[NodeId]:
        """Return those of `voters` that serve a shard's callers best if its leader has to change."""
        costs = self.costs(report)
        if costs is None:
            return self.equals(report, voters) or voters
        return costs.cheapest(voters)

    def describe(self, report: ShardReport) -> str:
        """Explain to an operator where a shard's calls come from and what each leader would cost. Empty without costs."""
        costs = self.costs(report)
        if costs is None:
            return ""
        gateway, calls = max(report.callers, key=lambda caller: caller[1])
        ranked = sorted(costs.mean_ms.items(), key=lambda cost: (cost[1], cost[0]))
        waits = ", ".join(f"{cost_ms:.0f} ms with {voter}" for voter, cost_ms in ranked)
        return f"{calls / sum(costs.calls):.0%} of its calls come through {gateway}, and a call takes {waits} as the leader"

    def _find_waits_ms(self, voters: tuple[NodeId, ...], gateway: NodeId) -> tuple[float, ...] | None:
        """Return how long a call from a gateway would wait with each live voter as the leader, or None if that is unknown."""
        live = self._live(voters)
        majority = len(voters) // 2 + 1
        if len(live) < majority or not all(self._view.round_trips_ms.get(voter) for voter in live):
            return None
        if not any(self.is_far(voter, gateway) for voter in live):
            return None  # a gateway whose round trips are not measured yet appears to be near everything

        waits_ms = []
        for voter in live:
            known_ms = [self._working_round_trip_ms(voter, other) for other in (gateway, *live)]
            if None in known_ms:
                return None
            hop_ms, *to_voters_ms = [each_ms or 0.0 for each_ms in known_ms]
            waits_ms.append(hop_ms + sorted(to_voters_ms)[majority - 1])
        return tuple(waits_ms)

    def _live(self, voters: tuple[NodeId, ...]) -> list[NodeId]:
        nodes = self._view.nodes
        return [voter for voter in voters if voter in nodes and not nodes[voter].liveness.away]

    def _working_round_trip_ms(self, node: NodeId, other: NodeId) -> float | None:
        if other in self._view.unheard.get(node, ()):
            return None
        return self._round_trip_ms(node, other)

    def _round_trip_ms(self, one: NodeId, other: NodeId) -> float | None:
        """Return the lower of the two nodes' measurements, because noise only adds. None if neither has one."""
        if one == other:
            return 0.0
        reported = self._view.round_trips_ms
        known_ms = [reported[node][peer] for node, peer in ((one, other), (other, one)) if peer in reported.get(node, ())]
        return min(known_ms, default=None)


def _mean(waits_ms: tuple[float, ...], calls: tuple[int, ...]) -> float:
    return sum([wait_ms * count for wait_ms, count in zip(waits_ms, calls, strict=True)]) / sum(calls)
