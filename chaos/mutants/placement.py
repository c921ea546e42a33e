"""Mutants in replica placement: its decisions, the detection of dead nodes, and the orders and reports that nodes exchange."""

from __future__ import annotations

from copy import copy

from msgspec.structs import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import (
    DAMAGED_LOGS,
    FOUR_INITIAL_NODES,
    HOST_MAINTENANCE,
    LARGE_CLUSTERS,
    PLACEMENT,
    SHARD_GROWTH,
    WRONG_CLOCKS,
)
from cluster.gossip.suspicion import Suspicion
from cluster.ids import NodeId
from cluster.node.core.placement import controller as core_controller
from cluster.node.core.placement.orders import OrderExecutor
from cluster.node.core.placement.reports import PlacementReporter
from cluster.shard.messages.placement import OrderedMove, OrderedTransfer, OrderItem
from cluster.shard.placement import controller, repair, splits
from cluster.shard.placement.draft import Crowding, Draft
from cluster.shard.placement.plan import Order
from cluster.shard.placement.tolerance import Tolerance
from cluster.shard.placement.view import ClusterView, ShardNodes

MUTANTS, mutant = collector()


@mutant("a learner is not removed when no move needs it any more", PLACEMENT)
def placement_leaves_learners(patch: Patch) -> None:
    patch.set(controller, "_finish_learner", lambda draft, shard, regrouping: None)


@mutant("a replacement is added and the dead voter is kept", PLACEMENT)
def placement_adds_and_keeps(patch: Patch) -> None:
    def ordered(order: Order, view: ClusterView | None) -> OrderedMove | OrderedTransfer:
        message: OrderedMove | OrderedTransfer = original(order, view)
        return replace(message, leaving=NodeId("")) if isinstance(message, OrderedMove) else message

    original = patch.set(core_controller, "_ordered", ordered)


@mutant("a new controller does not ask for the reports that the old one had", PLACEMENT)
def placement_asks_nobody_again(patch: Patch) -> None:
    def on_confirmed(reporter: PlacementReporter, node: NodeId, version: int) -> None:
        if version:
            original(reporter, node, version)

    original = patch.set(PlacementReporter, "on_confirmed", on_confirmed)


@mutant("replicas are placed on empty nodes, even if they are dead", PLACEMENT)
def placement_moves_to_whoever_is_empty(patch: Patch) -> None:
    def takes_replicas(draft: Draft, node: NodeId) -> bool:
        view = draft.view.nodes.get(node)
        return view is not None and view.standing == 1

    patch.set(Draft, "takes_replicas", takes_replicas)


@mutant("the system shard keeps four voters, two of them in one zone or host", FOUR_INITIAL_NODES, checker="failure domains")
def placement_keeps_four_voters(patch: Patch) -> None:
    patch.set(repair, "_exposed", lambda draft, shard, report, voters: None)


@mutant("voters are separated by zone, but not by host", LARGE_CLUSTERS, checker="failure domains")
def placement_ignores_hosts(patch: Patch) -> None:
    def crowding(draft: Draft, voters: tuple[NodeId, ...]) -> Crowding:
        return original(draft, voters)[0], 0

    original = patch.set(Draft, "crowding", crowding)


@mutant("replicas on a host under maintenance are rebuilt once it counts as dead", HOST_MAINTENANCE, checker="maintenance")
def placement_rebuilds_maintained_hosts(patch: Patch) -> None:
    def maintained(draft: Draft, node: NodeId) -> bool:
        return bool(original(draft, node)) and not draft.away(node)

    original = patch.set(Draft, "maintained", maintained)


@mutant("a shard is split although every node has one", SHARD_GROWTH, checker="shard growth")
def placement_grows_too_far(patch: Patch) -> None:
    def order_growth(draft: Draft) -> bool:
        miscounted = copy(draft)
        miscounted.targets = (*draft.targets, NodeId(""))
        return bool(original(miscounted))

    original = patch.set(splits, "order_growth", order_growth)


@mutant("leaderships are balanced over nodes whose clocks are wrong", WRONG_CLOCKS)
def placement_ignores_clocks(patch: Patch) -> None:
    def worse_clocks(draft: Draft, place: ShardNodes) -> frozenset[NodeId]:
        return frozenset()

    patch.set(Draft, "worse_clocks", worse_clocks)


@mutant("replicas on nodes that are gone count as copies", DAMAGED_LOGS)
def copies_of_the_dead_count(patch: Patch) -> None:
    def copies(tolerance: Tolerance) -> int:
        return min((len(voters) for voters, _, _ in tolerance._sets), default=0)

    patch.set(Tolerance, "copies", property(copies))


@mutant("a node accepts only the first list of orders in each term of the controller", PLACEMENT)
def orders_of_the_same_term_ignored(patch: Patch) -> None:
    def on_orders(executor: OrderExecutor, item: OrderItem, now_ms: float) -> bool:
        return item.term > executor.term and bool(original(executor, item, now_ms))

    original = patch.set(OrderExecutor, "on_orders", on_orders)


@mutant("a suspicion ignores further accusers, so a lost node is never declared dead", HOST_MAINTENANCE, checker="maintenance")
def suspicion_never_confirmed(patch: Patch) -> None:
    patch.set(Suspicion, "_make_room", lambda suspicion, zone: not suspicion.accusers)
