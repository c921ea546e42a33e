"""Measures write unavailability after a leader is killed, by the method of `moot bench failover`."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any

from grpc import aio

from chaos.bench.failover import FLOWING_GAP_S, KEY, Contender, EtcdContender, MootContender, Writers, channels_to, measure_gaps
from chaos.bench.load import SPACE
from chaos.bench.measuring import ProgressCallback
from chaos.bench.regions.clusters import Plan, etcd_cluster, moot_cluster
from chaos.live.authored.network import Network
from chaos.live.processes import LiveCluster
from cluster.tools.local.ports import HOST


class _RelayedMoot(MootContender):
    """A Moot cluster behind a relay, whose ports refuse connections while their node is dead."""

    def __init__(self, live: LiveCluster, channels: list[aio.Channel], network: Network) -> None:
        super().__init__(live, channels)
        self._network = network

    async def kill(self, member: int) -> None:
        await self._network.close(self._live.nodes[member].node_id)
        await super().kill(member)

    async def start(self, member: int) -> None:
        await self._network.open(self._live.nodes[member].node_id)
        await super().start(member)


async def measure_failover(folder: Path, say: ProgressCallback, plan: Plan) -> dict[str, Any]:
    """Kill the leader of each system `plan.repeat` times, and return the gaps by system. Raises RunFailed or NotReached."""
    found: dict[str, Any] = {}

    async def measure(contender: Contender) -> None:
        writers = Writers(contender, steady_gap_s=FLOWING_GAP_S + plan.topology.farthest_ms / 1000)
        await measure_gaps(writers, say, plan.repeat, ("kill",), Random(), {"kill": found})

    async with moot_cluster(folder) as (live, network), channels_to(live.addresses) as channels:
        async with live.client() as client:
            await client.create(SPACE, KEY)
        network.spread(plan.topology)
        await measure(_RelayedMoot(live, channels, network))
    if plan.etcd:
        async with (
            etcd_cluster(folder, plan.topology) as other,
            channels_to(f"{HOST}:{member.client_port}" for member in other.members) as channels,
        ):
            await measure(EtcdContender(other, channels))
        found["ratio_p50"] = round(found["moot"]["p50_ms"] / found["etcd"]["p50_ms"], 3)
    return found
