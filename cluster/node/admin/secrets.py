"""Rotates the secrets of a running secure cluster, and fences a stolen node.

The node that receives the request generates the new secrets, and the system document commits the rotation. Nodes then
distribute the secrets to each other (`cluster.node.membership.shared_secrets`). If the generating node fails after the commit
but before any peer has them, the others keep the old secrets, and an operator must rotate again.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Final

from cluster.errors import ClusterError, InvalidRequest
from cluster.foundation.access import caller_of
from cluster.gossip.messages import State
from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.node.admin.access import decide, known_access, security_of
from cluster.node.admin.context import AdminContext, RotatableSecrets, Row, wait_until
from cluster.node.admin.node_calls import call_node
from cluster.node.admin.spaces.archived_removals import await_archived
from cluster.node.admin.status import voters_by_shard
from cluster.node.membership.shared_secrets import lacks_secrets
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.placement.tolerance import Tolerance
from cluster.shard.system.program import OPERATOR

NEWEST_S: Final = 5.0
"""How long a node waits to receive the current secrets before it generates newer ones."""
SPREAD_S: Final = 10.0
"""How long the call waits for connected nodes to receive the new secrets. This usually takes 0.1 s."""
LOOK_S: Final = 0.1
RECENT_S: Final = 30 * 86_400
"""How far back changes are reported after a node is stolen, so that operators can audit what an attacker did."""
RECENT_MAX: Final = 100


async def rotate_secrets(context: AdminContext, request: Row) -> Row:
    """AdminService.RotateSecrets."""
    number = await replace_secrets(context, int(time.time()), {"stolen": request["stolen"], "reason": request["reason"]})
    if request["stolen"]:  # otherwise a restore would accept the stolen secrets
        await await_archived(context, SYSTEM_SHARD, "the secrets are replaced")
    return {
        "number": number,
        "clients_until_ms": _own_secrets(context).clients_until_s * 1000,
        "nodes_lacking": await _nodes_lacking(context, number),
    }


async def distrust_node(context: AdminContext, request: Row) -> Row:
    """AdminService.DistrustNode."""
    own = _own_secrets(context)
    name = context.system_document.registered_node(request["node_id"]).node
    if name == context.core.node:
        raise InvalidRequest(f"{name} cannot distrust itself; send the request to another node with --address")

    changed = name not in known_access(context).distrusted
    now_s = int(time.time())
    if changed:
        _check_majorities(context, name)
    await _wait_for_newest(context)
    changed |= own.number < known_access(context).secrets.safe_from  # an earlier rotation was lost with the node that made it
    if changed:
        await _replace(context, now_s, {"stolen": True, "distrusted": name, "reason": request["reason"]})
    await await_archived(context, SYSTEM_SHARD, f"{name} is fenced")

    return {
        "changed": changed,
        "nodes_lacking": await _nodes_lacking(context, known_access(context).secrets.number),
        "recent": _recent(context.core.metadata.current, (now_s - RECENT_S) * 1000),
    }


def _check_majorities(context: AdminContext, name: NodeId) -> None:
    """Raise InvalidRequest if any shard would lose its quorum without this node."""
    alive = [each.node for each in context.nodes() if each.state is State.ALIVE]
    if stopped := Tolerance(voters_by_shard(context.core), alive).without([name]):
        raise InvalidRequest(
            f"without {name}, {len(stopped)} of the shards would have no quorum; first start the nodes that are down, or add "
            "a node (moot node invite) and wait for it to receive replicas"
        )


def _recent(now: ClusterMetadata, since_ms: int) -> list[Row]:
    """Return the changes since `since_ms` that an attacker could have made, oldest first."""
    changes = [(each.at_ms, each.by, each.what, each.reason) for each in now.access.changes]
    changes += [(each.since_ms, "", f"node {each.node} is {each.standing.name.lower()}", "") for each in now.nodes]
    changes += [
        (deployed.deployed_ms, caller_of(deployed.deployed_by), f"deployed {space.name}", "")
        for space in now.spaces
        for deployed in space.all_deployments
    ]
    recent = sorted(each for each in changes if each[0] >= since_ms)[-RECENT_MAX:]
    return [{"at_ms": at_ms, "by": by, "what": what, "reason": reason} for at_ms, by, what, reason in recent]


async def replace_secrets(context: AdminContext, now_s: int, request: Row) -> int:
    """Rotate the cluster's secrets, and return their new number. request: the remaining fields of `ReplaceSecrets`.

    Raises InvalidRequest in a plain cluster, during a concurrent rotation, or if a node would be locked out.
    """
    security_of(context)
    if not request["stolen"]:
        await _check_all_known(context)
    await _wait_for_newest(context)
    return await _replace(context, now_s, request)


def _own_secrets(context: AdminContext) -> RotatableSecrets:
    """Return this node's secrets. Raises InvalidRequest in a plain cluster."""
    own = security_of(context).secrets
    assert own is not None, "a node of a secure cluster must have secrets"
    return own


async def _wait_for_newest(context: AdminContext) -> None:
    """Wait briefly for the current secrets. If no node has them, the next rotation supersedes them."""
    with suppress(TimeoutError):
        async with asyncio.timeout(NEWEST_S):
            await wait_until(lambda: not lacks_secrets(_own_secrets(context), known_access(context)))


async def _replace(context: AdminContext, now_s: int, request: Row) -> int:
    """Rotate until the number exceeds this node's own, because nodes accept only secrets with a higher number.

    That can take several rotations if a recovery of the system shard has lost earlier ones.
    """
    own = _own_secrets(context)
    had = number = own.number
    while number <= had:
        made = own.make_next(known_access(context).secrets, now_s, stolen=request["stolen"])
        wanted = {"number": made.number, "fingerprint": made.fingerprint, "made_by": made.made_by}
        await decide(context, {"do": "replace_secrets", **wanted, **request})
        number = made.number
    if lacks_secrets(own, known_access(context)):
        own.take_own(known_access(context).secrets)
    return number


async def _check_all_known(context: AdminContext) -> None:
    """Raise InvalidRequest if a node has never started. After a rotation, it could rejoin only with a registered key.

    A node that is starting for the first time is given a moment to register its key.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(NEWEST_S):
            await wait_until(lambda: context.core.connected.isdisjoint(_unknown(context.core.metadata.current)))
    if missing := _unknown(context.core.metadata.current):
        raise InvalidRequest(
            f"{', '.join(missing)} never started, and would be unable to join after the secrets are rotated; first start the "
            "missing nodes, or remove them (moot node decommission NODE)"
        )


def _unknown(now: ClusterMetadata) -> list[NodeId]:
    """Return the cluster members whose keys are not registered."""
    known = {each.node for each in now.access.nodes if each.key}
    return [each.node for each in now.nodes if each.belongs and each.node not in known]


async def _nodes_lacking(context: AdminContext, number: int) -> list[str]:
    """Return the nodes that do not have these secrets, after waiting for the connected ones to receive them."""

    async def gets_them(node: NodeId) -> None:
        while node in context.core.connected:
            with suppress(ClusterError):
                answer = await call_node(context.ask_node, node, "GetStatus", {}, str(OPERATOR))
                if answer["secrets"]["number"] >= number:
                    lacking.discard(node)
                    return
            await asyncio.sleep(LOOK_S)

    members = {each.node for each in context.core.metadata.current.nodes if each.belongs}
    lacking = members - known_access(context).distrusted - {context.core.node}
    with suppress(TimeoutError):
        async with asyncio.timeout(SPREAD_S):
            await asyncio.gather(*map(gets_them, sorted(lacking)))
    return sorted(lacking)
