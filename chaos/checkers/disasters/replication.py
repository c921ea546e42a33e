"""Checks that every shard reaches a new replication factor, and that `moot status` reports the progress truthfully."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from chaos.checkers.failure_domains import avoidable_risk
from chaos.checkers.violation import Violation
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld

CHECKER: Final = "replication"


def unfinished(world: DisasterWorld, factor: int) -> Violation | None:
    """Return what keeps the cluster from having this factor, judging by the nodes' state alone, or None."""
    nodes = [node for node in world.machines.existing if node.up]
    for node in nodes:
        if (known := node.core.metadata.current.placement.replication_factor) != factor:
            return Violation(CHECKER, f"{node.name} has the replication factor {known} instead of {factor}")

    voters = _voters(world)
    hosts = {node.name: world.machines.labels.get(node.name, node.name) for node in nodes}
    for shard in sorted({each.shard for node in nodes for each in node.core.routing.map.shards} | {SYSTEM_SHARD}):
        found = voters.get(shard, set())
        if len(found) < factor or (len(found) > factor and shard != SYSTEM_SHARD) or not found <= hosts.keys():
            return Violation(CHECKER, f"shard {shard} has the voters {sorted(found)}, but needs {factor} running ones")
        if host := avoidable_risk(shard, found, hosts, factor):
            return Violation(CHECKER, f"shard {shard} loses its quorum if {host} fails: {sorted(found)}")
    return None


def check_progress(world: DisasterWorld, status: dict[str, Any], factor: int) -> None:
    """Fail if `moot status` hides or overstates the progress, or shows an error beside it. It assumes that nothing fails."""
    short = status["shards_short_of_voters"]
    for each in status["findings"] if short else ():
        if each["severity"] == "error":
            raise Violation(CHECKER, f"nothing has failed, but `moot status` reports an error: {each['text']}")
    for shard, voters in _voters(world, committed=False).items():
        if len(voters) < factor and shard not in short and any(shard in row["shards"] for row in status["voter_sets"]):
            raise Violation(CHECKER, f"`moot status` counts shard {shard} as done, although its voters are {sorted(voters)}")
    progress = f"{status['shards_total'] - len(short)} of {status['shards_total']} shards"
    if short and not any(each["text"].startswith(progress) for each in status["findings"]):
        raise Violation(CHECKER, f"`moot status` does not show that {progress} are done")


def _voters(world: DisasterWorld, *, committed: bool = True) -> dict[ShardId, set[NodeId]]:
    """Return the nodes of the voters of each shard that has a leader."""
    found = {}
    for node in world.machines.existing:
        for replica in node.core.replicas.values() if node.up else ():
            if replica.serves:
                configuration = replica.raft.committed_configuration if committed else replica.raft.configuration
                found[replica.id] = {place for each, place in configuration.places if each in configuration.voters}
    return found
