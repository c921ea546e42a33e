"""Runs the placement controller on the leader of the system shard.

It collects reports from shard leaders, replans when something has changed, and keeps resending the latest orders to the leaders
of the affected shards. A plan is computed in time slices, from the state at its start. All state belongs to one term of the
system shard. In a new term, the controller starts from scratch and requests a full report from every node.

Gossip determines whether a node is alive, if the driver provides it. Otherwise, a node counts as dead when a majority of the
reporting nodes cannot reach it, because a single observer may itself be partitioned.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Iterator, Mapping
from dataclasses import dataclass, field, replace

from cluster.ids import SHARD_ID_MAX, SYSTEM_SHARD, NodeId, ShardId, Term
from cluster.node.core.context import CoreContext
from cluster.shard.map.map import Shard
from cluster.shard.messages.placement import OrderedMove, OrderedTransfer, OrderItem, ReportItem, ShardState
from cluster.shard.placement.controller import Controller
from cluster.shard.placement.move import ConfigurationStatus, Member
from cluster.shard.placement.move_times import MoveTimes
from cluster.shard.placement.plan import Move, Order, Plan
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.placement.view import ClusterView, Liveness, NodeView, ShardReport

LivenessSince = tuple[Liveness, float]
"""A node's liveness state, and the time in milliseconds since which it has been in that state."""

NO_NODE = NodeId("")

SPLIT_AGAIN_MS = 5_000.0
"""The retry interval for a split request that the system shard has not planned yet."""


@dataclass(slots=True)
class _Reporter:
    """The placement controller's record of one node's reports.

    version: the version of the latest report.
    led: the shards that the node leads.
    unheard: the nodes that it cannot reach, each with the time at which it lost contact.
    round_trips_ms: its round trips to other nodes and to routers.
    """

    version: int = 0
    led: set[ShardId] = field(default_factory=set)
    unheard: dict[NodeId, float] = field(default_factory=dict)
    round_trips_ms: dict[NodeId, float] = field(default_factory=dict)


@dataclass(slots=True)
class _ReportedShard:
    """The latest state of a shard, as reported to the placement controller by the node that leads the shard.

    report: the same state in the planner's format, converted on first use.
    """

    node: NodeId
    state: ShardState
    report: ShardReport | None = None


class ControllerRunner:
    """Hosts the placement controller while this node leads the system shard: collects reports, plans and sends orders.

    send: sends orders to a node, which may be this one.
    plan_split: asks the system shard to plan a split of a shard at a key hash.
    """

    def __init__(
        self,
        context: CoreContext,
        rules: PlacementRules,
        send: Callable[[NodeId, OrderItem, float], None],
        plan_split: Callable[[ShardId, int, float], None],
    ) -> None:
        self._node = context.node
        self._peers = context.peers
        self._replicas = context.replicas
        self._routing = context.routing
        self._metadata = context.metadata
        self._liveness = context.liveness
        self._clocks = context.clocks
        self._follows_clients = rules.follow_clients
        self._send = send
        self._plan_split = plan_split
        self._splits_asked_ms = float("-inf")

        self.gossip_liveness: Callable[[], Mapping[NodeId, LivenessSince]] | None = None
        """Returns node liveness according to gossip. The driver sets it if gossip is in use."""
        self.full_nodes: Callable[[], Collection[NodeId]] = tuple
        """Returns the nodes whose disks are too full to accept commands. The driver sets it."""

        self.wall_ms = 0
        self.plan: Plan | None = None
        """The latest plan, or None while this node does not lead the system shard."""
        self.view: ClusterView | None = None
        """The view of the cluster on which the plan is based."""
        self.move_times = MoveTimes()

        self._controller = Controller(rules)
        self._term = Term(0)
        self._led_since_ms = 0.0
        self._reporters: dict[NodeId, _Reporter] = {}
        self._shards: dict[ShardId, _ReportedShard] = {}
        self._terms: dict[ShardId, Term] = {}
        self._unconfirmed: set[NodeId] = set()
        self._ordered: set[NodeId] = set()
        self._news = True
        self._seen: tuple[object, ...] = ()

    # -- reports -----------------------------------------------------------------------------------------------------

    def on_report(self, node: NodeId, item: ReportItem, now_ms: float) -> None:
        """Process a node's report. If its base version is unknown, request a full report instead."""
        if not self._lead(now_ms):
            return
        known = self._reporters.setdefault(node, _Reporter())
        self._unconfirmed.add(node)
        if item.base == 0:
            for shard in known.led - {state.shard for state in item.led}:
                self._forget(shard, node)
            known.led.clear()
        elif item.base != known.version:
            known.version = 0
            return
        known.version = item.version
        unheard = {other: now_ms - for_ms for other, for_ms in item.unheard}
        if item.base == 0 or item.led or item.lost or unheard.keys() != known.unheard.keys():
            self._news = True  # replan only after a change, because planning visits every shard
        known.unheard = unheard
        if self._follows_clients and dict(item.round_trips) != known.round_trips_ms:
            known.round_trips_ms = dict(item.round_trips)
            self._news = True
        for shard in item.lost:
            known.led.discard(shard)
            self._forget(shard, node)
        for state in item.led:
            known.led.add(state.shard)
            # Accept shards that are not in the map yet. They were just split off, and will not be reported again.
            if state.term >= self._terms.get(state.shard, 0) and state.shard <= SHARD_ID_MAX:
                self._terms[state.shard] = state.term
                self._shards[state.shard] = _ReportedShard(node, state)

    def _forget(self, shard: ShardId, node: NodeId) -> None:
        reported = self._shards.get(shard)
        if reported is not None and reported.node == node:
            del self._shards[shard]

    # -- planning ----------------------------------------------------------------------------------------------------

    def decide(self, now_ms: float) -> Iterator[None]:
        """Replan if anything has changed, and send the orders. Runs about once per second, and yields after each shard."""
        if not self._lead(now_ms):
            return

        nodes = self._nodes(now_ms)
        states = tuple([(node.node, node.liveness, node.full, node.clock_differs) for node in nodes.values()])
        seen = (self._metadata.current.version, states)
        if self._news or seen != self._seen or self.plan is None or now_ms >= self.plan.again_ms:
            self._news = False
            self._seen = seen
            view, plan = yield from self._make_plan(nodes, now_ms)
            if not self._lead(now_ms) or view.term != self._term:
                return
            self.view = view
            self.plan = plan
            self.move_times.note(plan, now_ms)

        self._send_orders(self.plan, now_ms)
        if self.plan.splits and now_ms >= self._splits_asked_ms + SPLIT_AGAIN_MS:
            self._splits_asked_ms = now_ms
            for split in self.plan.splits:
                self._plan_split(split.shard, split.at, now_ms)

    def _lead(self, now_ms: float) -> bool:
        """Return whether this node leads the system shard. A new term discards all state from the previous one."""
        replica = self._replicas.get(SYSTEM_SHARD)
        if replica is None or not replica.serves or not self._metadata.current.nodes:
            self.plan = self.view = None
            self._term = Term(0)
            return False

        if replica.raft.term != self._term:
            self._term = replica.raft.term
            self._led_since_ms = now_ms
            self._reporters = {}
            self._shards = {}
            self._terms = {}
            self._unconfirmed = set(self._peers)
            self._ordered = set()
            self.plan = None
            self.move_times = MoveTimes()
            self._news = True
        return True

    def _make_plan(self, nodes: Mapping[NodeId, NodeView], now_ms: float) -> Generator[None, None, tuple[ClusterView, Plan]]:
        """Compute a plan from the current reports. Reports that arrive in the meantime apply to the next plan."""
        shard_map = self._routing.map
        reported = self._shards.copy()
        shards: dict[ShardId, ShardReport | None] = {}
        view = ClusterView(
            term=self._term,
            led_since_ms=self._led_since_ms,
            wall_ms=self.wall_ms,
            nodes=nodes,
            shards=shards,
            unheard={node: reporter.unheard for node, reporter in self._reporters.items()},
            settings=self._metadata.current.placement,
            splits=shard_map.state.splits,
            ranges=shard_map.shards[1:],
            expects_hosts=self._metadata.current.expects_hosts,
            round_trips_ms={node: each.round_trips_ms for node, each in self._reporters.items() if node in nodes},
        )

        for shard in shard_map.shards:
            shards[shard.shard] = _report_on(shard, reported.get(shard.shard))
            yield
        return view, (yield from self._controller.plan(view, now_ms))

    def _send_orders(self, plan: Plan, now_ms: float) -> None:
        orders: dict[NodeId, list[OrderedMove | OrderedTransfer]] = {}
        for order in plan.orders:
            reported = self._shards.get(order.shard)
            if reported is not None:
                orders.setdefault(reported.node, []).append(_encode_order(order, self.view))
        for node in sorted(orders.keys() | self._ordered | self._unconfirmed):
            reporter = self._reporters.get(node)
            version = reporter.version if reporter is not None else 0
            self._send(node, OrderItem(plan.term, version, orders.get(node, [])), now_ms)
        self._ordered = set(orders)
        self._unconfirmed = set()

    # -- liveness ----------------------------------------------------------------------------------------------------

    def _nodes(self, now_ms: float) -> dict[NodeId, NodeView]:
        gossip = self.gossip_liveness() if self.gossip_liveness is not None else {}
        full = self.full_nodes()
        ahead_ms = {self._node: 0.0, **self._clocks.peers_ahead_ms()} if self._clocks.off else {}

        views = {}
        for registered in self._metadata.current.nodes:
            if registered.belongs:
                liveness, since_ms = gossip.get(registered.node) or self._reported_liveness(registered.node, now_ms)
                if registered.node == self._node:
                    liveness = Liveness.ALIVE
                views[registered.node] = NodeView(
                    registered.node,
                    registered.standing,
                    liveness,
                    since_ms,
                    registered.zone,
                    registered.host_label,
                    registered.node in full,
                    ahead_ms.get(registered.node),
                    labels_known=bool(registered.directory or registered.zone),
                    region=registered.region,
                )
        return views

    def _reported_liveness(self, node: NodeId, now_ms: float) -> LivenessSince:
        """Derive a node's liveness from the reports: it is dead once a majority of the reporting nodes cannot reach it."""
        own = self._node
        observers = [
            reporter
            for name, reporter in self._reporters.items()
            if name != node and (name == own or self._liveness.acknowledges(name))
        ]
        since_ms = sorted([reporter.unheard[node] for reporter in observers if node in reporter.unheard])
        majority = len(observers) // 2 + 1
        if not observers:
            return Liveness.UNKNOWN, self._led_since_ms
        return (Liveness.DEAD, since_ms[majority - 1]) if len(since_ms) >= majority else (Liveness.ALIVE, self._led_since_ms)


def _report_on(shard: Shard, reported: _ReportedShard | None) -> ShardReport | None:
    """Return a shard's report for the planner, omitting a weight that was measured before the shard's latest split."""
    if reported is None:
        return None
    if reported.report is None:
        state = reported.state
        reported.report = ShardReport(_status(reported.node, state), state.held, state.weight, state.callers)
    report = reported.report
    return replace(report, weight=None) if report.weight is not None and report.weight.end != shard.end else report


def _status(node: NodeId, state: ShardState) -> ConfigurationStatus:
    members = [
        Member(replica, replica_node, max(0, state.last_index - lag), lag)  # type: ignore[arg-type]
        for (replica, replica_node), lag in zip(state.places, state.lags, strict=False)
    ]
    return ConfigurationStatus(
        shard=state.shard,
        index=state.index,
        committed=state.committed,
        voters=state.voters,
        learners=state.learners,
        outgoing=state.outgoing,
        highest=state.highest,
        members=tuple(members),
        leader=node,
        leads=True,
        last_index=state.last_index,
        transferring_to=None,
    )


def _encode_order(order: Order, view: ClusterView | None) -> OrderedMove | OrderedTransfer:
    """Convert an order to its wire format. `view` is the view of the cluster on which the order is based."""
    if isinstance(order, Move):
        seen = view.shards.get(order.shard) if view is not None and order.joining is None else None
        index = seen.status.index if seen is not None else None
        return OrderedMove(order.shard, order.leaving or NO_NODE, order.joining or NO_NODE, index)
    return OrderedTransfer(order.shard, order.to)
