"""Detects that two clusters list the same node, and stops the side that `name_claims` selects."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

import msgspec

from cluster.errors import ClusterError, IdentityFenced, WrongCluster
from cluster.node.core.node_core import NodeCore
from cluster.node.core.readiness import observe
from cluster.node.membership.name_claims import Loser, find_loser, make_claim
from cluster.node.transport.patience import patience
from cluster.node.transport.peer_wire import Introduction, NameClaim
from cluster.shard.map import nodes as registry
from cluster.shard.map.nodes import RegisteredNode

PROBE_INTERVAL_S: Final = 1.0
"""A second cluster serves for about this long once the first one can reach it."""
PROBE_TIMEOUT_S: Final = 2.0
CONTESTED: Final = "contested"
"""The detail of WrongCluster that orders the sender of a claim to stop. Its value is the claimed name."""

Address = tuple[str, int]


class SplitBrainDetector:
    """One node's part in finding a second cluster: it claims the members that are silent, and judges the claims on itself.

    join: the peer addresses in the setting `join`.
    probe: sends an introduction that changes nothing to a host and port, even to a node of another cluster with the same
        secrets. Raises ClusterError.
    fence: stops this node, and keeps it from restarting.
    is_at_origin: whether this node created its cluster at its present address.
    """

    def __init__(
        self,
        cluster_id: bytes,
        core: NodeCore,
        join: list[Address],
        probe: Callable[[str, int], Awaitable[object]],
        fence: Callable[[IdentityFenced], None],
        *,
        is_at_origin: bool = False,
    ) -> None:
        self._cluster_id = cluster_id.hex()
        self._core = core
        self._join = join
        self._probe = probe
        self._fence = fence
        self._is_at_origin = is_at_origin

    def find_claim(self, host: str, port: int) -> NameClaim | None:
        """Return this cluster's claim on the member at a peer address, if there is one."""
        for member in self._peers:
            if (member.host, member.peer_port) == (host, port):
                return self._make_claim(member)
        return None

    def check_claim(self, introduction: Introduction) -> None:
        """Judge the claim in an authenticated introduction. Raises WrongCluster if either side must stop."""
        core = self._core
        nodes = self._core.metadata.current.nodes
        entry = registry.find(nodes, core.node)
        if entry is None:
            return
        own = self._make_claim(msgspec.structs.replace(entry, directory=core.liveness.store_id))
        loser = find_loser(introduction, own, self._cluster_id, nodes, is_at_origin=self._is_at_origin)

        if loser is Loser.SENDER:
            raise WrongCluster(f"{core.node} belongs to an older cluster", found=self._cluster_id, contested=core.node)
        if loser is Loser.RECEIVER:
            self._stop(
                f"node {introduction.node!r} at {introduction.host!r} has {core.node} as a member of its cluster, but this "
                "data directory holds a separate cluster"
            )
            raise WrongCluster(f"{core.node} holds a separate cluster, and is stopping", found=self._cluster_id)

    async def probe_silent_members(self) -> NoReturn:
        """Send claims to the members that send no heartbeats, until cancelled.

        Raises WrongCluster if this node is the only member, and `join` names a node of another cluster.
        """
        while True:
            await asyncio.sleep(PROBE_INTERVAL_S)
            peers = self._peers
            responsive = self._core.connected - self._core.network.unanswering
            silent = [(each.host, each.peer_port) for each in peers if each.node not in responsive]
            is_alone = bool(self._core.metadata.current.nodes) and not peers

            addresses = self._join if is_alone else silent
            for rejection in await asyncio.gather(*map(self._fetch_rejection, addresses)):
                if rejection is not None and is_alone:
                    raise rejection
                if rejection is not None and CONTESTED in rejection.details:
                    self._stop(f"initial_nodes created a second cluster: {rejection.message}")

    async def _fetch_rejection(self, address: Address) -> WrongCluster | None:
        """Probe a node, and return its rejection if it belongs to another cluster."""
        try:
            async with patience(PROBE_TIMEOUT_S):
                await self._probe(*address)
        except WrongCluster as error:
            return error.with_traceback(None)  # the frames would form a cycle with the task
        except (ClusterError, TimeoutError):
            pass  # the transport and `Membership` report unreachable peers, and act on other rejections
        return None

    @property
    def _peers(self) -> list[RegisteredNode]:
        metadata = self._core.metadata.current
        excluded = {self._core.node, *metadata.access.distrusted}
        return [each for each in metadata.nodes if each.belongs and each.node not in excluded]

    def _make_claim(self, member: RegisteredNode) -> NameClaim:
        return make_claim(self._core.metadata.current.nodes, member, serves=observe(self._core, 0.0).in_contact)

    def _stop(self, cause: str) -> None:
        self._fence(IdentityFenced(f"{cause}; this node stops so that clients cannot use both", node=self._core.node))
