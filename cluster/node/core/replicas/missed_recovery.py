"""Protects the replicas of a node that a recovery neither surveyed nor declared lost.

A recovery accounts for every node that a survivor knows. If the survivors missed a node's join, they cannot know that it has
newer replicas. The recovered shards would replace those like any stale replicas, without the operator's consent.

Such a node therefore stops when it learns of the recovery, and keeps its data. It can tell that it was not surveyed, because
every surveyed node fences all of the lost nodes before the recovery is recorded.
"""

from __future__ import annotations

from collections.abc import Set

from cluster.foundation.suggestions import moot
from cluster.ids import SYSTEM_SHARD, NodeId, ReplicaId, ShardId, Term
from cluster.shard.map.recoveries import Recovery
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.recovery.sources import skips_terms


def missed_recovery(known: ClusterMetadata, offered: ClusterMetadata, node: NodeId, barred: Set[NodeId]) -> Recovery | None:
    """Return a newly learned recovery of the system shard that did not account for this node. Only those can lose a join.

    Releases before 0.4 did not survey all nodes, so their recoveries are ignored. They leave `next_shard` unset.
    """
    if offered.version <= known.version or not offered.next_shard:
        return None
    for each in reversed(offered.recoveries):
        if each.lost and any(row.shard == SYSTEM_SHARD for row in each.shards):
            is_accounted_for = each in known.recoveries or node in each.lost or barred >= set(each.lost)
            return None if is_accounted_for else each
    return None


def why_stopped(node: NodeId, recovery: Recovery) -> str:
    """Return the error message for a node that missed this recovery."""
    return (
        f"the cluster was recovered without {', '.join(recovery.lost)} by nodes that did not know {node}. Its replicas may "
        "have acknowledged commands missing from the cluster: keep its data directory and run "
        f"`{moot('node decommission', node)}`"
    )


def follows_unknown_recovery(shard: ShardId, term: Term, own: Term, replica: ReplicaId, known: ClusterMetadata) -> bool:
    """Whether `term` reveals a recovery of the shard after the replica's `own` term that this node has no record of yet.

    `missed_recovery` cannot decide until the record arrives.
    """
    return skips_terms(own, term) and not any(
        row.shard == shard and row.replica > replica for each in known.recoveries for row in each.shards
    )
