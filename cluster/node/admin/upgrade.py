"""Finalizes a rolling upgrade, which enables the features that require this release on every node."""

from __future__ import annotations

from cluster.errors import InvalidRequest
from cluster.ids import name_of
from cluster.node.admin.context import AdminContext, Row
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from cluster.shard.system.program import REQUIRE_CHANNEL


def peers_below(context: AdminContext, version: int) -> list[str]:
    """Return the names of the connected members and routers that the cluster would reject if it required this version."""
    versions = {**context.versions(), **context.router_versions()}
    return sorted({name_of(peer) for peer, supported in versions.items() if supported < version})


async def finish_upgrade(context: AdminContext, request: Row) -> Row:
    """AdminService.FinishUpgrade. Raises InvalidRequest while a node or router of an older release is connected."""
    if old := peers_below(context, PROTOCOL_VERSION_MAX):
        raise InvalidRequest(f"an older release is running on {', '.join(old)}; upgrade all nodes and routers first")
    answer = await context.system_document.decide(REQUIRE_CHANNEL, {"protocol": PROTOCOL_VERSION_MAX})
    return {"changed": answer["changed"]}
