"""Checks that the loss of any one host or zone leaves every shard a majority, once repair has settled.

The requirement applies wherever the nodes allow it. The checker determines that by counting, without the planner's scores.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.map.nodes import MembershipState


def avoidable_risk(shard: ShardId, voters: Collection[NodeId], domains: Mapping[NodeId, str], factor: int) -> str:
    """The failure domain that a shard needlessly depends on for its majority, or an empty string.

    domains: the host, or the zone, of every node that can hold replicas.
    """
    [(largest, held)] = Counter(domains[voter] for voter in voters).most_common(1)
    sizes = range(max(factor, 3), max(factor, 5) + 1) if shard == SYSTEM_SHARD else (factor,)
    nodes = Counter(domains.values()).values()
    avoidable = any(sum(min(count, (size - 1) // 2) for count in nodes) >= size for size in sizes)
    return largest if avoidable and 2 * held >= len(voters) else ""


class FailureDomains(Checker):
    """A checker that verifies that no shard needlessly depends on one host or zone at the end of a run."""

    def finished(self) -> None:
        running = {node.name: node for node in self.world.running()}
        if self.world.scenario.rules is None or not running:
            return
        metadata = next(iter(running.values())).core.metadata.current
        eligible = [each for each in metadata.nodes if each.standing is MembershipState.ACTIVE and each.node in running]
        labels = {
            "host": {each.node: each.host_label for each in eligible if each.host_label},
            "zone": {each.node: each.zone for each in eligible if each.zone},
        }
        if (plan := self.world.scenario.large) is not None:  # the registry could have lost a label
            members = [each for each in plan.members if any(each.node == known.node for known in eligible)]
            labels = {
                "host": {each.node: each.host for each in members if each.host},
                "zone": {each.node: each.zone for each in members if each.zone},
            }
        for leader in [replica for node in running.values() for replica in node.core.replicas.values() if replica.serves]:
            configuration = leader.raft.configuration
            voters = {node for replica, node in configuration.places if replica in configuration.voters}
            for kind, domains in labels.items():
                if voters <= domains.keys() and (
                    domain := avoidable_risk(leader.id, voters, domains, metadata.placement.replication_factor)
                ):
                    where = ", ".join(f"{voter} in {domains[voter]}" for voter in sorted(voters))
                    raise Violation("failure domains", f"shard {leader.id} loses its quorum if {kind} {domain} fails: {where}")
