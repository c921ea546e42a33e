"""Starts, updates and stops the process that relays the traffic between the servers of a local cluster.

Only a cluster with regions or cuts has a relay. Commands change the cluster's files, and the relay follows them. It reports
what it has applied in its lock file, FOLDER/relay, for which commands wait. See `relay_process` for the process itself.
"""

from __future__ import annotations

import time
from typing import Final

import msgspec

from cluster.cli.local.background import log_of, start_in_background, stop_in_background
from cluster.cli.local.regions import region_of, topology_of
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.tools.local.local_cluster import POLL_INTERVAL_S, PORTS_PER_NODE, RELAY_FILE, LocalCluster, last_words
from cluster.tools.local.network import RelayedServer
from cluster.tools.local.ports import choose_ports

UPDATE_TIMEOUT_S: Final = 30.0


def put_behind_relay(local: LocalCluster) -> None:
    """Make every server start behind the relay from now on. None may be running in front of it."""
    with local.changing_network() as network:
        topology = topology_of(network.regions)
        names = {server.node_id for server in local.servers}
        network.relayed = {name: relayed for name, relayed in network.relayed.items() if name in names}
        for server in local.servers:
            if server.node_id not in network.relayed:
                near = local.first_port and server.client_port + PORTS_PER_NODE + 1
                peer, gossip = choose_ports(1, 2, near, kept=local.ports)[0]
                network.relayed[server.node_id] = RelayedServer(peer, gossip, region_of(topology, server.node_id))


def prepare_relay(local: LocalCluster) -> None:
    """Prepare for servers to start, if the cluster needs a relay. It then has released the ports of stopped servers."""
    if local.network.regions or local.network.relayed:
        put_behind_relay(local)
        update_relay(local)


def update_relay(local: LocalCluster) -> None:
    """Start the relay unless it is running, and wait until it has applied the cluster's state. Raises CommandFailed."""
    file = local.folder / RELAY_FILE
    start_in_background("cluster.cli.local.relay_process", file)
    deadline = time.monotonic() + UPDATE_TIMEOUT_S
    while file.read_bytes() != wanted_state(local):
        if time.monotonic() >= deadline:
            raise CommandFailed(
                f"the relay between the nodes does not respond: {last_words(log_of(file))}",
                next_step="moot down; moot up",
                code=Exit.OPERATOR,
                reason="NOT_HEALTHY",
            )
        time.sleep(POLL_INTERVAL_S)


def wanted_state(local: LocalCluster) -> bytes:
    """Reload the cluster, and return a value that changes whenever the relay must act."""
    local.refresh()
    return msgspec.json.encode([local.network, [(server.node_id, server.pid) for server in local.running]])


def stop_relay(local: LocalCluster) -> None:
    """Stop the relay of a stopped cluster, and heal all cuts. Without regions, the servers will connect directly."""
    stop_in_background(local.folder / RELAY_FILE)
    with local.changing_network() as network:
        network.cuts.clear()
        if not network.regions:
            network.relayed.clear()
