"""Decides whether a deployment replaces an example of `moot up`, instead of becoming its next version.

Invariant: a replacement loses no data. A document that is created after the check has code that the new timeline does not list,
and such a document never drops a field (`cluster.shard.model.code.unlisted_code`).
"""

from __future__ import annotations

from cluster.documents.deploy.fingerprints.examples import is_example_code
from cluster.ids import SYSTEM_SHARD
from cluster.node.admin.context import AdminContext
from cluster.node.admin.leader_messages import FIND_PURGED, FindPurgedRequest
from cluster.shard.model.code.deployments import Space


def is_example(context: AdminContext, space: Space) -> bool:
    """Whether a space has never had other code than an example."""
    if len(space.all_deployments) > 1:
        return False
    bundle = context.core.code.bundles.get(space.code_hash) or b""
    return is_example_code(space.name, bundle)


async def is_unused(context: AdminContext, space: Space) -> bool:
    """Whether no shard has a document of a space, even a deleted one. Raises ClusterError if a leader does not respond."""
    for shard in context.core.routing.map.shards:
        if shard.shard != SYSTEM_SHARD:
            request = FindPurgedRequest(shard.shard, space.name, shard.end)
            if not (await context.leaders.call(FIND_PURGED, shard.shard, request)).unused:
                return False
    return True
