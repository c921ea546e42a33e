"""A temporary cluster of local processes for one run. It supports every kind of fault."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Mapping
from typing import Any

from chaos.live.authored.impact import ActiveFault
from chaos.live.authored.links import links_of
from chaos.live.authored.network import Network
from chaos.live.authored.tested_cluster import ConnectOptions
from chaos.live.processes import LiveCluster, turned
from cluster.node.membership.data_directory import STORE
from cluster.tools.local.local_cluster import LocalNode


class TemporaryCluster:
    """A cluster of local processes that a live chaos run starts for itself. It implements `TestedCluster`.

    All traffic between its nodes passes through the fault-injecting proxy `network`.
    """

    overlaps = True

    def __init__(self, live: LiveCluster, network: Network) -> None:
        self._live = live
        self._network = network
        self._reset: set[int] = set()
        """The reset faults that were already applied. Each applies only once."""

    @property
    def nodes(self) -> list[str]:
        """See TestedCluster."""
        return [node.node_id for node in self._live.nodes]

    @property
    def answering(self) -> list[str]:
        """See TestedCluster."""
        return [node.node_id for node in self._live.running()]

    async def ask(self, node: str, method: str, *, timeout_s: float = 2.0, **fields: Any) -> Any:
        """See TestedCluster."""
        return await self._live.ask(self._live.local.find(node), method, timeout_s=timeout_s, **fields)

    def entrance(self, who: str, first: int = 0) -> ConnectOptions:
        """See TestedCluster."""
        return turned(self._live.addresses, first), {"principal": who}

    async def deploy(self, space: str, bundle: bytes) -> None:
        """See TestedCluster."""
        await self._live.deploy_bundle(space, bundle)

    async def healthy(self) -> None:
        """See TestedCluster."""
        await self._live.healthy()

    async def fail(self, on: Mapping[int, ActiveFault]) -> list[int]:
        """See TestedCluster. All nodes are updated concurrently."""
        self._network.change(links_of((each.fault, each.ways) for each in on.values()))
        resets = {number for number, each in on.items() if each.fault.reset} - self._reset
        self._reset |= resets
        missed = [number for number in sorted(resets) if not self._network.reset(on[number].ways)]
        await asyncio.gather(*(self._bring(node, on) for node in self._live.nodes))
        return missed

    async def _bring(self, node: LocalNode, on: Mapping[int, ActiveFault]) -> None:
        kinds = {each.fault.kind for each in on.values() if node.node_id in each.nodes}
        local = self._live.local
        if kinds & {"kill", "wipe"}:
            await self._network.close(node.node_id)
            await asyncio.to_thread(local.kill, node)
            if "wipe" in kinds:
                await asyncio.to_thread(shutil.rmtree, local.data_path(node) / STORE, ignore_errors=True)
            return

        await self._network.open(node.node_id)
        await asyncio.to_thread(local.start, node)
        if "pause" in kinds:
            await asyncio.to_thread(local.pause, node)
        else:
            local.resume(node)
