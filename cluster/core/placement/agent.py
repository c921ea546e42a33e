"""This node's part in automatic placement.

Every node reports the shards that it leads, and carries out the controller's orders for them. The node that leads the system
shard also runs the controller. What a node has to tell itself is passed on by a call, not sent.

Reports and plans can be about thousands of shards. They are made in slices of time, and the node serves between them.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator

from cluster.core.clients.streams import Streams
from cluster.core.context import CoreContext
from cluster.core.placement.confchange import ConfigurationChanges
from cluster.core.placement.controller import ControllerRunner
from cluster.core.placement.load import LoadMeter
from cluster.core.placement.map_sync import MapSync
from cluster.core.placement.orders import OrderExecutor
from cluster.core.placement.reports import PlacementReporter
from cluster.ids import NodeId, ShardId
from cluster.placement.rules import PlacementRules
from cluster.shard.messages.placement import OrderItem, PlacementItem, ReportItem
from cluster.shard.replica import ShardReplica

INTERVAL_MS = 1_000.0
"""Time between two reports, and between two decisions of the controller."""
LOOK_AT_CLOCK_EVERY = 16
"""Shards between two looks at the clock."""


class PlacementAgent:
    """leader: the node that leads a shard, as far as this node knows. rules: None if replicas are placed only by hand. Nothing
    is reported or ordered then, and orders of other nodes are ignored.
    """

    def __init__(
        self,
        context: CoreContext,
        changes: ConfigurationChanges,
        streams: Streams,
        leader: Callable[[ShardId], NodeId | None],
        rules: PlacementRules | None,
    ) -> None:
        self._node = context.node
        self._replicas = context.replicas
        self._turn = context.turn
        self._clocks = context.clocks
        self._slice = context.slice
        self._due_ms = 0.0
        self.deadline_ms = math.inf  # a round waits for the next turn, which heartbeats bring
        self._round: Iterator[None] | None = None
        """The report and the decision that are being made."""
        self.automatic = rules is not None
        rules = rules or PlacementRules()
        self.map_sync = MapSync(streams, context.router)
        self.load = LoadMeter(context.router, rules, self._weight_changed)
        self.reporter = PlacementReporter(context, changes, leader, self._report, self.load.weight)
        self.orders = OrderExecutor(changes, self.reporter, rules)
        self.controller = ControllerRunner(context, rules, self._order, self.map_sync.plan_split)

    def look_at(self, replica: ShardReplica, now_ms: float) -> bool:
        """Called at the housekeeping of each shard that did something. Returns whether to call it again at the next one."""
        if self.automatic:
            self.reporter.look_at(replica.id)
            self.load.look_at(replica)
        return self.map_sync.look_at(replica, now_ms)

    def ran(self, shard: ShardId, for_ms: float) -> None:
        """Commands of a shard were applied."""
        if self.automatic:
            self.load.ran(shard, for_ms)

    def leader_changed(self, shard: ShardId) -> None:
        """This node learned that a shard has another leader."""
        if self.automatic:
            self.load.forget(shard)
            self.reporter.look_at(shard)

    def _weight_changed(self, shard: ShardId) -> None:
        self.reporter.look_at(shard)

    @property
    def busy(self) -> bool:
        """See Part."""
        return self._round is not None

    def tick(self, now_ms: float) -> None:
        """Once per interval report, and decide if this node runs the controller. Take the next steps of its orders."""
        if not self.automatic:
            return
        if now_ms >= self._due_ms and self._round is None:
            self._due_ms = now_ms + INTERVAL_MS
            self.controller.wall_ms = self._clocks.read_ms(now_ms)
            self._round = self._report_and_decide(now_ms)
        self.load.tick(self._replicas, now_ms)
        if self._round is not None:
            self._go_on(self._round)
        self.orders.tick(now_ms)

    def _report_and_decide(self, now_ms: float) -> Iterator[None]:
        yield from self.reporter.report(now_ms)
        yield from self.controller.decide(now_ms)

    def _go_on(self, steps: Iterator[None]) -> None:
        """Go on with the report and the decision for one slice of time."""
        expired = self._slice()
        for count, _ in enumerate(steps, 1):
            if count % LOOK_AT_CLOCK_EVERY == 0 and expired():
                return
        self._round = None

    def on_item(self, node: NodeId, item: PlacementItem, now_ms: float) -> None:
        """Take a report or orders. What does not fit is dropped, and will be sent again."""
        if not self.automatic:
            return
        if isinstance(item, ReportItem):
            self.controller.on_report(node, item, now_ms)
        elif self.orders.on_orders(item, now_ms):
            self.reporter.on_confirmed(node, item.version)

    def _report(self, controller: NodeId, item: ReportItem, now_ms: float) -> None:
        if controller == self._node:
            self.controller.on_report(controller, item, now_ms)
        else:
            self._turn.send_now(controller, item)

    def _order(self, node: NodeId, item: OrderItem, now_ms: float) -> None:
        if node == self._node:
            self.on_item(node, item, now_ms)
        else:
            self._turn.send_now(node, item)
