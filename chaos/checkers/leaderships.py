"""Checks that leader rebalancing never targets a node whose clock is known to be wrong.

Such a node resigns immediately. If the placement controller kept transferring leadership back, clients would stall repeatedly.
The exception is a leader that must step down and has no better successor.
"""

from __future__ import annotations

from statistics import median

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.node.core.clocks import RESIGN_OFF_MS
from cluster.shard.placement.plan import Cause, Plan, Transfer
from cluster.shard.placement.view import ClusterView


class Leaderships(Checker):
    """A checker that verifies that the placement controller does not rebalance leadership onto a node whose clock is known to
    be wrong.
    """

    def planned(self, plan: Plan, view: ClusterView) -> None:
        """Check a controller's plan against the cluster view on which it is based."""
        for order in plan.orders:
            report = view.shards[order.shard]
            if not isinstance(order, Transfer) or order.cause is not Cause.LEADERS or report is None:
                continue
            seen_ms = {voter: view.nodes[voter].clock_ahead_ms for voter in report.voters if voter in view.nodes}
            known_ms = {voter: ahead_ms for voter, ahead_ms in seen_ms.items() if ahead_ms is not None}
            if len(known_ms) < len(report.voters):
                continue
            middle_ms = median(known_ms.values())
            off_ms = {voter: abs(ahead_ms - middle_ms) for voter, ahead_ms in known_ms.items()}
            leader = report.status.leader
            if leader in off_ms and off_ms[leader] <= RESIGN_OFF_MS / 2 < RESIGN_OFF_MS < off_ms[order.to]:
                what = (
                    f"the leadership of shard {order.shard} is being transferred from {leader} to {order.to}, "
                    f"whose clock is off by {off_ms[order.to]:.0f} ms"
                )
                raise Violation("leaderships", f"{what}: {order.why}")
