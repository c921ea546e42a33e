"""Checks that the loss of any one host, zone or region leaves every shard a majority, once repair has settled.

The requirement applies wherever the nodes allow it. The checker determines that by counting, without the planner's scores.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.map.nodes import MembershipState

if TYPE_CHECKING:
    from chaos.sim.world import World

CHECKER: Final = "failure domains"


def avoidable_risk(shard: ShardId, voters: Collection[NodeId], domains: Mapping[NodeId, str], factor: int) -> str:
    """The failure domain that a shard needlessly depends on for its majority, or an empty string.

    domains: the host, the zone or the region of every node that can hold replicas.
    """
    [(largest, held)] = Counter(domains[voter] for voter in voters).most_common(1)
    sizes = range(max(factor, 3), max(factor, 5) + 1) if shard == SYSTEM_SHARD else (factor,)
    nodes = Counter(domains.values()).values()
    avoidable = any(sum(min(count, (size - 1) // 2) for count in nodes) >= size for size in sizes)
    return largest if avoidable and 2 * held >= len(voters) else ""


class RegionSpread:
    """A checker that follows the voters of all shards while their nodes gain region labels. Nothing else may change.

    places: the true region and zone of each node, whether or not it has the labels yet.
    """

    def __init__(self, world: World, places: Mapping[NodeId, tuple[str, str]]) -> None:
        self._world = world
        self._levels = {
            "region": {node: region for node, (region, _) in places.items()},
            "zone": {node: "/".join(place) for node, place in places.items()},
        }
        self._safe: set[tuple[ShardId, str]] = set()

    def check_no_new_risk(self) -> None:
        """Raise Violation if a shard depends on one region, or on one zone, and did not at an earlier call."""
        for shard, voters in _voters(self._world):
            for kind, domains in self._levels.items():
                if 2 * max(Counter(domains[voter] for voter in voters).values()) < len(voters):
                    self._safe.add((shard, kind))
                elif (shard, kind) in self._safe:
                    raise Violation(CHECKER, f"shard {shard} has come to depend on one {kind}: {_where(voters, domains)}")

    def find_avoidable_risk(self) -> Violation | None:
        """Return a risk that placement has yet to remove, or None. A shard without a leader could hide one."""
        if leaderless := {each.shard for each in self._world.splits.shard_map.shards} - dict(_voters(self._world)).keys():
            return Violation(CHECKER, f"shard {min(leaderless)} has no leader")
        return _find_avoidable_risk(self._world, self._levels, self._world.replication_factor)


class FailureDomains(Checker):
    """A checker that verifies that no shard needlessly depends on one failure domain at the end of a run."""

    def finished(self) -> None:
        running = {node.name: node for node in self.world.running()}
        if self.world.scenario.rules is None or not running:
            return
        metadata = next(iter(running.values())).core.metadata.current
        eligible = [each for each in metadata.nodes if each.standing is MembershipState.ACTIVE and each.node in running]
        labels = {
            "host": {each.node: each.host_label for each in eligible if each.host_label},
            "zone": {each.node: f"{each.region}/{each.zone}".lstrip("/") for each in eligible if each.zone},
            "region": {each.node: each.region for each in eligible if each.region},
        }
        if (plan := self.world.scenario.large) is not None:  # the registry could have lost a label
            members = [each for each in plan.members if any(each.node == known.node for known in eligible)]
            labels = {
                "host": {each.node: each.host for each in members if each.host},
                "zone": {each.node: each.zone for each in members if each.zone},
            }
        if violation := _find_avoidable_risk(self.world, labels, metadata.placement.replication_factor):
            raise violation


def _find_avoidable_risk(world: World, levels: Mapping[str, Mapping[NodeId, str]], factor: int) -> Violation | None:
    for shard, voters in _voters(world):
        for kind, domains in levels.items():
            if voters <= domains.keys() and (domain := avoidable_risk(shard, voters, domains, factor)):
                return Violation(CHECKER, f"shard {shard} loses its quorum if {kind} {domain} fails: {_where(voters, domains)}")
    return None


def _voters(world: World) -> Iterator[tuple[ShardId, set[NodeId]]]:
    """Yield the nodes of the voters of each shard that has a leader."""
    for leader in [replica for node in world.running() for replica in node.core.replicas.values() if replica.serves]:
        configuration = leader.raft.configuration
        yield leader.id, {node for replica, node in configuration.places if replica in configuration.voters}


def _where(voters: Collection[NodeId], domains: Mapping[NodeId, str]) -> str:
    return ", ".join(f"{voter} in {domains[voter]}" for voter in sorted(voters))
