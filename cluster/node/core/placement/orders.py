"""Executes the placement controller's orders for the shards that this node leads.

An order describes a move or leadership transfer that should be in progress. This node advances it step by step until it
completes, is missing from the next list, or expires because the controller has stopped sending lists. A new controller plans
from the shards' reports, not from earlier orders.

Invariant: orders from a term of the system shard below the highest known term are ignored.
"""

from __future__ import annotations

import contextlib

from cluster.errors import ClusterError
from cluster.ids import ShardId, Term
from cluster.node.core.placement.confchange import ConfigurationChanges
from cluster.node.core.placement.reports import PlacementReporter
from cluster.shard.messages.placement import OrderedMove, OrderedTransfer, OrderItem
from cluster.shard.placement.move import Action
from cluster.shard.placement.rules import PlacementRules

ORDERS_LAST_MS = 5_000.0
"""A list of orders expires unless the controller repeats it within this time."""

STEP_MS = 100.0
"""The interval between two steps of a move."""

NEVER = float("inf")


class OrderExecutor:
    """Executes the placement controller's moves and leadership transfers, using the same operations as an operator."""

    def __init__(self, changes: ConfigurationChanges, reporter: PlacementReporter, rules: PlacementRules) -> None:
        self._changes = changes
        self._reporter = reporter
        self._rules = rules
        self.term = Term(0)
        self.moves: dict[ShardId, OrderedMove] = {}
        self._transfers: dict[ShardId, OrderedTransfer] = {}
        self._end_ms = 0.0
        self.due_ms = NEVER

    def on_orders(self, item: OrderItem, now_ms: float) -> bool:
        """Replace the current list of orders. Returns False if the list is from a superseded controller."""
        if item.term < self.term:
            return False
        self.term = item.term
        self.moves = {order.shard: order for order in item.orders if isinstance(order, OrderedMove)}
        self._transfers = {order.shard: order for order in item.orders if isinstance(order, OrderedTransfer)}
        self._end_ms = now_ms + ORDERS_LAST_MS
        self.due_ms = now_ms if item.orders else NEVER
        return True

    def tick(self, now_ms: float) -> None:
        """Take the next step of each order."""
        if now_ms < self.due_ms:
            return
        if now_ms >= self._end_ms:
            self.moves = {}
            self._transfers = {}
        transfers = self._transfers
        self._transfers = {}
        for shard, transfer in transfers.items():
            if not self._changes.hold_reason(shard, now_ms):
                self._transfer(transfer, now_ms)
        for shard, move in list(self.moves.items()):
            if not self._changes.hold_reason(shard, now_ms):
                self._move(shard, move, now_ms)
        self.due_ms = now_ms + STEP_MS if self.moves else NEVER

    def _transfer(self, order: OrderedTransfer, now_ms: float) -> None:
        with contextlib.suppress(ClusterError):  # leadership has moved, or the next list will retry
            self._changes.ordered_transfer(order.shard, order.to, self._rules.catch_up_entries, now_ms)
        self._reporter.watch(order.shard)

    def _move(self, shard: ShardId, order: OrderedMove, now_ms: float) -> None:
        try:
            step = self._changes.ordered_move(shard, order.leaving or None, order.joining or None, order.index, now_ms)
        except ClusterError:
            del self.moves[shard]  # the controller replans after the next report
        else:
            if step.action is Action.DONE:
                del self.moves[shard]
        self._reporter.watch(shard)
