"""An operated cluster of five nodes in three regions, whose traffic passes through a proxy that delays it."""

from __future__ import annotations

import asyncio
from itertools import permutations
from random import Random

from chaos.live.authored.network import Network
from chaos.plans.topology import Topology
from tests.upgrade.operated_cluster import OperatedCluster

TOPOLOGY = Topology.parse("30,70,140")


def region_of(server):
    return TOPOLOGY.region_of(server.node_id)


class RegionalCluster(OperatedCluster):
    """Region 0 has n1, n4 and r1, region 1 has n2, n5 and r2, and region 2 has n3. Clients reach routers without delay."""

    node_count = 5

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.network = Network(self.local, Random(1), TOPOLOGY)
        self.flags = {node.node_id: [] for node in self.nodes}
        """The flags with which each server advertises the ports of the proxy. Initial nodes have them in moot.toml."""

    async def __aenter__(self):
        await self.network.__aenter__()
        return await super().__aenter__()

    async def __aexit__(self, *error):
        await super().__aexit__(*error)
        await self.network.__aexit__(*error)

    def launch(self, server):
        super().launch(server, [*self.flags[server.node_id], "--labels", f"zone=region-{region_of(server)}"])

    def start_all(self):
        for node in self.nodes:
            self.launch(node)

    async def start(self, server):
        if server.node_id not in self.flags:
            self.flags[server.node_id] = await self.network.admit(server)
        await self.network.open(server.node_id)
        await super().start(server)

    async def add(self):
        """Add a node that runs the current release."""
        node = self.local.add()
        self.upgraded.add(node.node_id)
        await self.start(node)
        await self.until_joined(node)
        return node

    async def stop(self, server):
        assert await asyncio.to_thread(self.local.stop, server), "it hands over its shards and ends"
        await self.network.close(server.node_id)

    async def kill(self, server):
        await super().kill(server)
        await self.network.close(server.node_id)

    def servers_in(self, region):
        return [server for server in self.local.servers if region_of(server) == region]

    async def lead_from(self, region):
        """Move the leader of every shard to a replica in a region."""
        names = {server.node_id for server in self.servers_in(region)}
        for shard in (await self.ask(self.nodes[0], "ListShards")).shards:
            name = min(names.intersection(replica.node_id for replica in shard.replicas))
            await self.transfer(shard.shard_id, name)

    def check_links(self):
        """Check that every link between regions has a delay and has carried traffic. Routers do not dial each other."""
        for one, other in permutations(self.local.servers, 2):
            if region_of(one) != region_of(other) and not (one.is_router and other.is_router):
                way = one.node_id, other.node_id
                assert self.network.link(way).delay_s > 0, way
                assert self.network.carried[way] > 0, way
