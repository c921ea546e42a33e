"""Finalizes a rolling upgrade, which enables the features that require this release on every node."""

from __future__ import annotations

from cluster.errors import InvalidRequest
from cluster.node.admin.context import AdminContext, Row
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from cluster.shard.system.program import REQUIRE_CHANNEL


async def finish_upgrade(context: AdminContext, request: Row) -> Row:
    """AdminService.FinishUpgrade. Raises InvalidRequest while a node of an older release is connected."""
    old = sorted(node for node, version in context.versions().items() if version < PROTOCOL_VERSION_MAX)
    if old:
        raise InvalidRequest(f"an older release is running on {', '.join(old)}; upgrade all nodes first")
    answer = await context.system_document.decide(REQUIRE_CHANNEL, {"protocol": PROTOCOL_VERSION_MAX})
    return {"changed": answer["changed"]}
