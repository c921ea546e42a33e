"""The relay of a local cluster: a process that applies the cluster's regions and cuts to the proxy of live chaos runs."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from pathlib import Path
from random import Random
from typing import Final

import uvloop

from chaos.live.authored.links import DirectedLink, Link, links_of, ways_of
from chaos.live.authored.network import Ports, Proxy
from chaos.live.authored.schedule import PlannedFault
from cluster.cli.local.background import is_wanted
from cluster.cli.local.regions import topology_of
from cluster.cli.local.relay import wanted_state
from cluster.tools.local.local_cluster import LocalCluster, NoCluster
from cluster.tools.local.network import LocalNetwork

LOOK_S: Final = 0.1
"""The ports of a server open and close this much later than the server itself."""

_Attachment = tuple[str, Ports, Ports]


def cut_links(network: LocalNetwork) -> dict[DirectedLink, Link]:
    """Return the links that the cuts affect. The servers inside a cut still reach each other."""
    servers = network.relayed.keys()
    faults = []
    for name, inside in network.cuts.items():
        outside = servers - inside
        ways = ways_of([inside, outside], servers) | ways_of([outside, inside], servers)
        faults.append((PlannedFault(at_s=0, cut=name), ways))
    return links_of(faults)


def _attachments(local: LocalCluster) -> set[_Attachment]:
    """Return the ports to relay. Those of a stopped server stay closed, so that they refuse connections."""
    return {
        (server.node_id, Ports(server.peer_port, server.gossip_port), Ports(relayed.peer_port, relayed.gossip_port))
        for server in local.running
        if (relayed := local.network.relayed.get(server.node_id))
    }


def _report(state: bytes) -> None:
    os.ftruncate(sys.stdin.fileno(), 0)
    os.write(sys.stdin.fileno(), state)


async def _relay(local: LocalCluster) -> None:
    attached: set[_Attachment] = set()
    applied = b""
    async with Proxy(local, Random(), topology_of(local.network.regions)) as proxy:
        while is_wanted():
            state = wanted_state(local)
            if state != applied:
                proxy.change(cut_links(local.network))
                wanted = _attachments(local)
                for name, _, _ in attached - wanted:
                    await proxy.detach(name)
                for name, advertised, own in wanted - attached:
                    proxy.attach(name, advertised, own)
                    await proxy.open(name)
                attached = wanted
                applied = state
                _report(state)
            await asyncio.sleep(LOOK_S)


if __name__ == "__main__":
    with contextlib.suppress(NoCluster):
        uvloop.run(_relay(LocalCluster.open(Path(sys.argv[1]))))
