"""The per-node agent for automatic placement.

Every node reports the shards that it leads and executes the controller's orders for them. The leader of the system shard also
runs the controller. Messages from a node to itself are direct calls.

Reports and plans can cover thousands of shards, so they are built in time slices, between which the node serves requests.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator

from cluster.ids import NodeId, ShardId
from cluster.node.core.clients.call_counter import CallCounter
from cluster.node.core.clients.streams import Streams
from cluster.node.core.context import CoreContext
from cluster.node.core.placement.callers import CallerSampler
from cluster.node.core.placement.confchange import ConfigurationChanges
from cluster.node.core.placement.controller import ControllerRunner
from cluster.node.core.placement.distances import Distances
from cluster.node.core.placement.load import LoadMeter
from cluster.node.core.placement.map_sync import MapSync
from cluster.node.core.placement.orders import OrderExecutor
from cluster.node.core.placement.reports import PlacementReporter
from cluster.shard.messages.placement import OrderItem, PlacementItem, ReportItem
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.replica import ShardReplica

INTERVAL_MS = 1_000.0
"""The interval between reports, and between planning rounds of the controller."""
LOOK_AT_CLOCK_EVERY = 16
"""The number of shards processed between two checks of the time slice."""


class PlacementAgent:
    """A background task that reports to the placement controller and executes the controller's orders.

    On the node that leads the system shard, it also runs the controller.

    leader: returns a shard's leader, as far as this node knows.
    calls: counts the calls to the shards that this node leads.
    rules: the placement rules, or None for manual placement, in which case the agent sends nothing and ignores orders.
    """

    def __init__(
        self,
        context: CoreContext,
        changes: ConfigurationChanges,
        streams: Streams,
        leader: Callable[[ShardId], NodeId | None],
        calls: CallCounter,
        rules: PlacementRules | None,
    ) -> None:
        self._node = context.node
        self._peers = context.peers
        self._routers = context.routers
        self._replicas = context.replicas
        self._turn = context.turn
        self._clocks = context.clocks
        self._slice = context.slice
        self._builds = changes.builds
        self._calls = calls

        self._due_ms = 0.0
        self.deadline_ms = math.inf  # heartbeats trigger turns often enough, so no timer is needed
        self._round: Iterator[None] | None = None
        """The reporting and planning round in progress."""

        self.automatic = rules is not None
        rules = rules or PlacementRules()
        self._follows_clients = rules.follow_clients
        self.distances = Distances(context.liveness)
        self.map_sync = MapSync(streams, context.routing)
        self.load = LoadMeter(context.routing, rules, self._measured)
        self._callers = CallerSampler(calls, self._measured)
        self.reporter = PlacementReporter(context, changes, leader, self._report, self.load.weight, self._callers.callers)
        self.orders = OrderExecutor(changes, self.reporter, rules)
        self.controller = ControllerRunner(context, rules, self._order, self.map_sync.plan_split)

    def look_at(self, replica: ShardReplica, now_ms: float) -> bool:
        """Update a shard that was active, during housekeeping. Returns whether the next pass must call this again."""
        if self.automatic:
            self.reporter.look_at(replica.id)
            self.load.look_at(replica)
        self._builds.announce(replica, now_ms)
        return self.map_sync.look_at(replica, now_ms)

    def ran(self, shard: ShardId, for_ms: float) -> None:
        """Record the time spent applying a shard's commands."""
        if self.automatic:
            self.load.ran(shard, for_ms)

    def leader_changed(self, shard: ShardId) -> None:
        """Handle a change of a shard's leader."""
        if self.automatic:
            self.load.forget(shard)
            self._callers.forget(shard)
            self.reporter.look_at(shard)

    def _measured(self, shard: ShardId) -> None:
        self.reporter.look_at(shard)

    @property
    def busy(self) -> bool:
        """Whether a reporting and planning round is in progress."""
        return self._round is not None

    def tick(self, now_ms: float) -> None:
        """Report once per interval, plan if this node runs the controller, and advance the current orders."""
        if now_ms >= self._due_ms and self._round is None:
            self._begin_round(now_ms)
        if not self.automatic:
            return
        self.load.tick(self._replicas, now_ms)
        if self._round is not None:
            self._advance(self._round)
        self.orders.tick(now_ms)

    def _begin_round(self, now_ms: float) -> None:
        self._due_ms = now_ms + INTERVAL_MS
        self.distances.measure([*self._peers, *self._routers])  # even with manual placement, clients are kept in their region
        if self.automatic:
            self.controller.wall_ms = self._clocks.read_ms(now_ms)
            self._round = self._report_and_decide(now_ms)

    def _report_and_decide(self, now_ms: float) -> Iterator[None]:
        if self._follows_clients:
            self._calls.enabled = bool(self.distances.round_trips)
            self.reporter.set_round_trips(self.distances.round_trips)
            yield from self._callers.sample(now_ms)
        yield from self.reporter.report(now_ms)
        yield from self.controller.decide(now_ms)

    def _advance(self, steps: Iterator[None]) -> None:
        """Continue the reporting and planning round for one time slice."""
        expired = self._slice()
        for count, _ in enumerate(steps, 1):
            if count % LOOK_AT_CLOCK_EVERY == 0 and expired():
                return
        self._round = None

    def on_item(self, node: NodeId, item: PlacementItem, now_ms: float) -> None:
        """Handle a report or a list of orders. A message that does not apply is dropped, and its sender will repeat it."""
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
