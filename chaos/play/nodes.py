"""Manages the nodes of `moot play`: kills the leader on request, and restarts every node that has exited."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from typing import Any, Final

from chaos.live.processes import LiveCluster
from chaos.play.house import LOBBY
from cluster.errors import Unavailable

AWAY_S: Final = 3.0
"""How long a killed node stays down, so that users see the cluster work without it."""
LOOK_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class Failover:
    """The result of one leader failover.

    `took_ms` is the time from the kill until the new leader served a linearizable read.
    """

    killed: str
    leader: str
    took_ms: float


class NodeSupervisor:
    """The supervisor of the nodes of `moot play`, which kills the leader on request and restarts stopped nodes.

    live: a cluster with a single document shard, so that one node leads all documents that the web page uses.
    """

    def __init__(self, live: LiveCluster) -> None:
        self._live = live
        self._leader = ""
        self._away = ""

    def state(self) -> list[dict[str, Any]]:
        """Return the status of each node for the page."""
        up = {node.node_id for node in self._live.running()} - {self._away}
        names = [node.node_id for node in self._live.nodes]
        return [{"name": name, "leads": name == self._leader, "away": name not in up} for name in names]

    async def kill_leader(self) -> Failover:
        """Kill the documents' leader. Raises Unavailable while a node is down, because the others are needed for a quorum."""
        if self._away:
            raise Unavailable(f"{self._away} has not rejoined yet", retry_after_ms=1000)
        self._away = "a node"
        try:
            victim = await self._live.leader_of(*LOBBY)
            self._away = victim.node_id
            others = [node for node in self._live.nodes if node is not victim]
            async with self._live.client(*others) as witness:
                process = self._live.local.process(victim)
                began_s = time.monotonic()
                if process is not None:
                    process.kill()
                await witness.read(*LOBBY)
                took_ms = (time.monotonic() - began_s) * 1000
            self._leader = (await self._live.leader_of(*LOBBY)).node_id
        except BaseException:
            self._away = ""  # `keep` determines which node is actually down
            raise
        return Failover(victim.node_id, self._leader, took_ms)

    async def keep(self) -> None:
        """Restart stopped nodes and track the leader, until cancelled."""
        while True:
            for node in self._live.nodes:
                if self._live.local.state(node) == "stopped":
                    self._away = node.node_id
                    await asyncio.sleep(AWAY_S)
                    await asyncio.to_thread(self._live.local.start, node)
                    await self._live.healthy()
                    self._away = ""
            if not self._away:
                self._leader = (await self._live.leader_of(*LOBBY)).node_id
            await asyncio.sleep(LOOK_S)
