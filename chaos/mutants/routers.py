"""Mutants in how routers attach to members, and how members forget them."""

from __future__ import annotations

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import ROUTERS, ROUTERS_RESTARTS
from cluster.ids import NodeId
from cluster.node.core.peers.liveness import NodeLiveness
from cluster.node.core.subsystems.network import PeerNetwork
from cluster.node.router.attachments import Attachments

MUTANTS, mutant = collector()


@mutant("the failure detector keeps an entry for every router that has ever attached", ROUTERS)
def router_liveness_kept(patch: Patch) -> None:
    patch.set(NodeLiveness, "forget", lambda liveness, router: None)


@mutant("a leader keeps the watches of a router that it has forgotten", ROUTERS)
def router_watches_kept(patch: Patch) -> None:
    patch.set(PeerNetwork, "forget_router", lambda network, router: network.routers.forget(router))


@mutant("a router introduces itself to each member only once, so a restarted member never serves it", ROUTERS_RESTARTS)
def router_attaches_once(patch: Patch) -> None:
    met: set[tuple[Attachments, NodeId]] = set()

    def responds(attachments: Attachments, node: NodeId) -> bool:
        if usual(attachments, node):
            met.add((attachments, node))
        return (attachments, node) in met

    usual = patch.set(Attachments, "_responds", responds)
