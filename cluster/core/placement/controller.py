"""Runs the placement controller on the node that leads the system shard, and nowhere else.

It collects the reports of leaders, lets the controller make a plan when there is news, and repeats the orders of the last plan
to the nodes that lead the shards in question. A plan is made in slices of time, from what was known when it was begun. All of
this belongs to one term of the system shard. In the next term the controller, on this node or another one, starts with nothing
and asks every node for a complete report.

Whether a node is alive is decided by gossip, if the owner of the pump provides it. Without gossip, a node counts as dead when
most of the reporting nodes do not hear it: a single observer may itself be cut off.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Iterator, Mapping
from dataclasses import dataclass, field, replace

from cluster.core.context import CoreContext
from cluster.ids import SHARD_ID_MAX, SYSTEM_SHARD, NodeId, ShardId, Term
from cluster.placement.controller import Controller
from cluster.placement.move import ConfigurationStatus, Member
from cluster.placement.plan import Move, Order, Plan
from cluster.placement.rules import PlacementRules
from cluster.placement.time_left import MoveTimes
from cluster.placement.view import ClusterView, Liveness, NodeView, ShardReport
from cluster.shard.messages.placement import OrderedMove, OrderedTransfer, OrderItem, ReportItem, ShardState
from cluster.shardmap.map import Shard

LivenessSince = tuple[Liveness, float]
"""Whether a node is alive, and since when, in ms."""

NO_NODE = NodeId("")

SPLIT_AGAIN_MS = 5_000.0
"""If the system shard has not planned a split after this time, it is asked again."""


@dataclass(slots=True)
class _Reporter:
    """What a node reported: the version, the shards that it leads, and since when it does not hear which nodes."""

    version: int = 0
    led: set[ShardId] = field(default_factory=set)
    unheard: dict[NodeId, float] = field(default_factory=dict)


@dataclass(slots=True)
class _Told:
    """The newest state of a shard, as its leader's node told it. report: the same for plans, once one has needed it."""

    node: NodeId
    state: ShardState
    at_ms: float
    report: ShardReport | None = None


class ControllerRunner:
    """send: sends orders to a node, which may be this one. plan_split: asks the system shard to plan the split of a shard at a
    key hash.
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
        self._router = context.router
        self._metadata = context.metadata
        self._liveness = context.liveness
        self._clocks = context.clocks
        self._send = send
        self._plan_split = plan_split
        self._splits_asked_ms = float("-inf")
        self.gossip_liveness: Callable[[], Mapping[NodeId, LivenessSince]] | None = None
        """Set by the owner of the pump if there is gossip."""
        self.full_nodes: Callable[[], Collection[NodeId]] = tuple
        """The nodes whose disks have no room for commands. Set by the owner of the pump."""
        self.wall_ms = 0
        self.plan: Plan | None = None
        """The last plan; None while this node does not lead the system shard."""
        self.view: ClusterView | None = None
        """The view of the cluster that the plan was made from."""
        self.move_times = MoveTimes()
        self._controller = Controller(rules)
        self._term = Term(0)
        self._led_since_ms = 0.0
        self._reporters: dict[NodeId, _Reporter] = {}
        self._shards: dict[ShardId, _Told] = {}
        self._terms: dict[ShardId, Term] = {}
        self._unconfirmed: set[NodeId] = set()
        self._ordered: set[NodeId] = set()
        self._news = True
        self._seen: tuple[object, ...] = ()

    # -- reports -----------------------------------------------------------------------------------------------------

    def on_report(self, node: NodeId, item: ReportItem, now_ms: float) -> None:
        """Take a node's report. If it is based on a version that is not known here, ask for a complete one."""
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
            self._news = True  # else nothing changed, and a decision costs time for every shard
        known.unheard = unheard
        for shard in item.lost:
            known.led.discard(shard)
            self._forget(shard, node)
        for state in item.led:
            known.led.add(state.shard)
            # Take shards that the map does not show yet: they were just split off, and this is not reported again later.
            if state.term >= self._terms.get(state.shard, 0) and state.shard <= SHARD_ID_MAX:
                self._terms[state.shard] = state.term
                self._shards[state.shard] = _Told(node, state, now_ms)

    def _forget(self, shard: ShardId, node: NodeId) -> None:
        told = self._shards.get(shard)
        if told is not None and told.node == node:
            del self._shards[shard]

    # -- decisions ---------------------------------------------------------------------------------------------------

    def decide(self, now_ms: float) -> Iterator[None]:
        """Make a new plan if there is news, and send its orders. Begun about once a second. Pauses after each shard."""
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
            self.view, self.plan = view, plan
            self.move_times.note(plan, now_ms)
        self._send_orders(self.plan, now_ms)
        if self.plan.splits and now_ms >= self._splits_asked_ms + SPLIT_AGAIN_MS:
            self._splits_asked_ms = now_ms
            for split in self.plan.splits:
                self._plan_split(split.shard, split.at, now_ms)

    def _lead(self, now_ms: float) -> bool:
        """Whether this node leads the system shard. In a new term, everything from the last one is dropped."""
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
        """What is reported meanwhile is for the next plan."""
        shard_map, told = self._router.map, self._shards.copy()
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
        )
        for shard in shard_map.shards:
            shards[shard.shard] = _report_on(shard, told.get(shard.shard))
            yield
        return view, (yield from self._controller.plan(view, now_ms))

    def _send_orders(self, plan: Plan, now_ms: float) -> None:
        orders: dict[NodeId, list[OrderedMove | OrderedTransfer]] = {}
        for order in plan.orders:
            told = self._shards.get(order.shard)
            if told is not None:
                orders.setdefault(told.node, []).append(_ordered(order, self.view))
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
        for one in self._metadata.current.nodes:
            if one.belongs:
                liveness, since_ms = gossip.get(one.node) or self._reported_liveness(one.node, now_ms)
                if one.node == self._node:
                    liveness = Liveness.ALIVE
                views[one.node] = NodeView(
                    one.node,
                    one.standing,
                    liveness,
                    since_ms,
                    one.zone,
                    one.host_label,
                    one.node in full,
                    ahead_ms.get(one.node),
                )
        return views

    def _reported_liveness(self, node: NodeId, now_ms: float) -> LivenessSince:
        """Whether a node is alive according to the reports: it is dead once most of the reporting nodes do not hear it."""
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


def _report_on(shard: Shard, told: _Told | None) -> ShardReport | None:
    """What a plan knows of a shard. Without its weight, if that was measured before the shard was last split."""
    if told is None:
        return None
    if told.report is None:
        state = told.state
        told.report = ShardReport(_status(told.node, state), told.at_ms, state.held, state.weight)
    report = told.report
    return replace(report, weight=None) if report.weight is not None and report.weight.end != shard.end else report


def _status(node: NodeId, state: ShardState) -> ConfigurationStatus:
    members = [
        Member(replica, place, max(0, state.last_index - lag), lag)  # type: ignore[arg-type]
        for (replica, place), lag in zip(state.places, state.lags, strict=False)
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


def _ordered(order: Order, view: ClusterView | None) -> OrderedMove | OrderedTransfer:
    """The message for an order. view: the view of the cluster that the order was decided on."""
    if isinstance(order, Move):
        seen = view.shards.get(order.shard) if view is not None and order.joining is None else None
        index = seen.status.index if seen is not None else None
        return OrderedMove(order.shard, order.leaving or NO_NODE, order.joining or NO_NODE, index)
    return OrderedTransfer(order.shard, order.to)
