"""Finalizes a rolling upgrade, which enables the features that require this release on every node."""

from __future__ import annotations

import asyncio

from cluster.documents.deploy.editions import EDITIONS
from cluster.errors import ClusterError, InvalidRequest
from cluster.ids import NodeId, name_of
from cluster.node.admin.context import AdminContext, Row
from cluster.node.admin.node_calls import call_node
from cluster.node.membership.join_server import BUNDLE_PROTOCOL_VERSIONS
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from cluster.shard.system.program import OPERATOR, REQUIRE_CHANNEL

_OLDER_RELEASES = tuple(
    f"{EDITIONS[format]}." for format, version in BUNDLE_PROTOCOL_VERSIONS.items() if version < PROTOCOL_VERSION_MAX
)
"""The version prefixes of the releases that the cluster rejects after the upgrade."""


def peers_below(context: AdminContext, version: int) -> list[str]:
    """Return the names of the connected members and routers that the cluster would reject if it required this version."""
    versions = {**context.versions(), **context.router_versions()}
    return sorted({name_of(peer) for peer, supported in versions.items() if supported < version})


async def finish_upgrade(context: AdminContext, request: Row) -> Row:
    """AdminService.FinishUpgrade. Raises InvalidRequest unless all nodes and their routers are known to be upgraded."""
    if context.core.metadata.current.protocol < PROTOCOL_VERSION_MAX:
        await _check_upgraded(context)
    answer = await context.system_document.decide(REQUIRE_CHANNEL, {"protocol": PROTOCOL_VERSION_MAX})
    return {"changed": answer["changed"]}


async def _check_upgraded(context: AdminContext) -> None:
    """Raise InvalidRequest if a node or router runs an older release, or if a node does not respond."""
    others = [each.node for each in context.nodes() if each.node != context.core.node]
    answers = await asyncio.gather(*[_older_routers(context, node) for node in others])
    if old := sorted(set(peers_below(context, PROTOCOL_VERSION_MAX)).union(*filter(None, answers))):
        raise InvalidRequest(f"an older release is running on {', '.join(old)}; upgrade all nodes and routers first")
    versions = context.versions()
    if unchecked := [node for node, routers in zip(others, answers, strict=True) if routers is None or node not in versions]:
        raise InvalidRequest(
            f"cannot check the release of every node and router: no response from {', '.join(unchecked)}; start or "
            "decommission each node that is down, and try again"
        )


async def _older_routers(context: AdminContext, node: NodeId) -> list[str] | None:
    """Return the names of another node's routers that run an older release, or None if the node does not respond."""
    try:
        listing = await call_node(context.ask_node, node, "ListNodes", {}, str(OPERATOR))
    except ClusterError:
        return None
    return [router["name"] for router in listing.get("routers", ()) if router["version"].startswith(_OLDER_RELEASES)]
