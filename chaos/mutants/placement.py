"""Mutants in replica placement, routers and cluster secrets."""

from __future__ import annotations

from copy import copy
from dataclasses import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import Reach, episode, only
from chaos.plans import faults
from chaos.plans.large import Member
from chaos.sim.batch import LARGE, Suite
from chaos.sim.days import MembershipScenario
from chaos.sim.scenario import Scenario, node_names, resized
from cluster.foundation.access import Access
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core import assembly
from cluster.node.core.peers.liveness import NodeLiveness
from cluster.shard.map.map import MapState, ShardMap
from cluster.shard.placement import repair, splits
from cluster.shard.placement.domains import Labels
from cluster.shard.placement.draft import Draft
from cluster.shard.placement.latency import Latencies
from cluster.shard.placement.view import NodeView, ShardNodes, ShardReport

MUTANTS, mutant = collector()


def _has_a_wrong_clock(scenario: Scenario) -> bool:
    """Whether a clock stays wrong on one of four nodes, so that the others must share its leaderships."""
    jumps = [fault.by_ms for fault in scenario.faults if isinstance(fault, faults.ClockJump)]
    return scenario.nodes == 4 and sum(abs(by_ms) > 10_000 for by_ms in jumps) == 1


def _four_nodes(seed: int) -> Scenario:
    """A short run without faults, whose four initial nodes share three hosts."""
    whole = LARGE.draw(seed)
    assert whole.large is not None
    members = tuple(Member(name, "z", f"h{at % 3}", None) for at, name in enumerate(node_names(4)))
    large = replace(whole.large, members=members, lasts_ms=1_000.0)
    return replace(whole, limits=replace(resized(whole.limits, 4), shards=3), faults=(), work=(), large=large)


@mutant(
    "the system shard keeps four voters, two of them in one zone or host",
    Reach("four nodes on three hosts", Suite(_four_nodes, "", ())),
    checker="failure domains",
)
def placement_keeps_four_voters(patch: Patch) -> None:
    patch.set(repair, "_repair_exposure", lambda draft, shard, report, voters: None)


@mutant("placement ignores the regions of the nodes", episode("status-without-region"), checker="failure domains")
def placement_ignores_regions(patch: Patch) -> None:
    patch.set(NodeView, "labels", property(lambda view: Labels("", view.zone, view.host)))


@mutant(
    "replicas on a host under maintenance are rebuilt once it counts as dead",
    episode("host-maintenance"),
    checker="maintenance",
)
def placement_rebuilds_maintained_hosts(patch: Patch) -> None:
    def maintained(draft: Draft, node: NodeId) -> bool:
        return bool(original(draft, node)) and not draft.away(node)

    original = patch.set(Draft, "is_in_maintenance", maintained)


@mutant("the system shard does not follow a raised replication factor", episode("factor-three-to-five"), checker="replication")
def system_shard_ignores_the_factor(patch: Patch) -> None:
    def voters_wanted(draft: Draft, shard: ShardId) -> tuple[int, int]:
        return (repair.SYSTEM_VOTERS_MIN,) * 2 if shard == SYSTEM_SHARD else original(draft, shard)

    original = patch.set(repair, "_voters_wanted", voters_wanted)


@mutant("one initial node computes its first map with another shard count", only("ledger"), checker="shard maps")
def initial_nodes_disagree(patch: Patch) -> None:
    def first_map(around: assembly.CoreDependencies, decided: MapState | None) -> ShardMap:
        shard_count = 2 if around.node == "n1" else 3
        shard_map: ShardMap = original(replace(around, shard_count=shard_count), decided)
        return shard_map

    original = patch.set(assembly, "_first_map", first_map)


@mutant("a shard is split although every node has one", episode("shard-growth"), checker="shard growth")
def placement_grows_too_far(patch: Patch) -> None:
    def order_growth(draft: Draft) -> bool:
        miscounted = copy(draft)
        miscounted.targets = (*draft.targets, NodeId(""))
        return bool(original(miscounted))

    original = patch.set(splits, "order_growth", order_growth)


@mutant("leaders are balanced across regions, away from their clients", episode("moving-clients"), checker="leader distances")
def placement_ignores_distances(patch: Patch) -> None:
    def equals(latencies: Latencies, report: ShardReport, voters: list[NodeId]) -> list[NodeId]:
        return voters

    patch.set(Latencies, "equals", equals)


@mutant(
    "leaderships are balanced over nodes whose clocks are wrong",
    only("placement", faults=[faults.ClockJump], where=_has_a_wrong_clock, shards=4),
    checker="leaderships",
)
def placement_ignores_clocks(patch: Patch) -> None:
    def worse_clocks(draft: Draft, place: ShardNodes) -> frozenset[NodeId]:
        return frozenset()

    patch.set(Draft, "worse_clocks", worse_clocks)


@mutant(
    "a node that requests new secrets is not checked against the list of stolen nodes",
    only(story=MembershipScenario.STOLEN),
    checker="trust",
)
def secrets_for_a_stolen_node(patch: Patch) -> None:
    patch.set(Access, "check_trusted", lambda access, node: None)


@mutant(
    "the failure detector keeps an entry for every router that has ever attached", only("ledger", "routers"), checker="routers"
)
def router_liveness_kept(patch: Patch) -> None:
    patch.set(NodeLiveness, "forget", lambda liveness, router: None)
