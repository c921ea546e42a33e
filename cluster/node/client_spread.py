"""Rebalances client connections across nodes, using the policies in `cluster.foundation.session.spreading` and `steering`.

To avoid further disruption, no client is moved while the cluster is changing or this node cannot reach all leaders. Nor is one
moved to another region: it would wait longer, and its calls would seem to come from there, which misleads leader placement.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Final

from cluster.foundation.session.spreading import is_crowded
from cluster.foundation.session.steering import Steering
from cluster.gossip.messages import State
from cluster.ids import NodeId
from cluster.node.core.clients.directory import DocumentDirectory
from cluster.node.core.node_core import NodeCore
from cluster.node.membership.membership import NodeStatus
from cluster.router.server import Gateway
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.placement.view import Liveness

LOOK_EVERY_S: Final = 30.0
"""Longer than gossip needs to propagate the effect of the previous round."""


def other_gateways(nodes: Iterable[NodeStatus], own: NodeId, avoided: Collection[NodeId]) -> list[tuple[str, int]]:
    """Return the address and client count of each gateway that may receive clients.

    avoided: nodes that are drained, leaving or far from this one.
    """
    return [
        (each.client_address, each.load.clients)
        for each in nodes
        if each.node != own
        and each.node not in avoided
        and each.state is State.ALIVE
        and each.load is not None
        and each.load.clients is not None
    ]


def is_calm(
    nodes: Collection[NodeStatus], liveness: Mapping[NodeId, tuple[Liveness, float]], now_ms: float, rules: PlacementRules
) -> bool:
    """Whether the cluster is stable: most nodes are alive, none came up recently, and failed nodes are past replacement."""
    away = sum(each.state is not State.ALIVE for each in nodes)
    return away <= len(nodes) * rules.away_share_max and all(
        now_ms - since_ms >= (rules.balance_after_ms if state is Liveness.ALIVE else rules.dead_after_ms)
        for state, since_ms in liveness.values()
    )


async def keep_clients_spread(
    gateway: Gateway, core: NodeCore, nodes: Callable[[], Iterable[NodeStatus]], others: Callable[[], Sequence[tuple[str, int]]]
) -> None:
    """Redirect clients while this node forwards operations or has a clear surplus of clients. Runs until cancelled.

    others: returns the result of `other_gateways`, or nothing while clients must not be moved.
    """
    steering = Steering()
    while True:
        forwarded = core.clients.routes.forwarded
        await asyncio.sleep(LOOK_EVERY_S)
        known = others()
        if known and (core.clients.routes.forwarded > forwarded or is_crowded(len(gateway.clients), known)):
            addresses = {each.node: each.client_address for each in nodes()}
            directory = DocumentDirectory(core.routing, core.clients.routes, core.metadata, core.programs, addresses)
            await gateway.spread(known, steering, directory)
