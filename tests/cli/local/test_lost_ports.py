"""`moot up` does not mistake another cluster, which has taken its ports while its node was starting, for its own."""

import os
import shutil
import socket

import pytest

from cluster.cli.local.commands import _ready
from cluster.cli.local.relay import put_behind_relay
from cluster.tools.local.connections import access_to_local
from cluster.tools.local.local_cluster import AddressTaken, LocalCluster, describe_exit
from cluster.tools.local.ports import HOST
from cluster.tools.status.readiness import wait_healthy


@pytest.mark.slow
async def test_up_fails_if_its_node_has_lost_its_port(tmp_path):
    loser = LocalCluster.create(tmp_path / "loser", 1, shards=1, tied=True)
    winner = LocalCluster.open(shutil.copytree(loser.folder, tmp_path / "winner"))
    (node,) = loser.nodes
    gate = tmp_path / "gate.toml"
    os.mkfifo(gate)  # the node cannot listen until it has read its configuration
    try:
        loser.start(node, ("--config", str(gate)))
        winner.start(winner.nodes[0])
        await wait_healthy(access_to_local(winner).routes, 60, dead=lambda: describe_exit(winner))
        winner.check_listeners(*winner.nodes)

        with pytest.raises(AddressTaken, match=r"another cluster, .*winner"):
            await _ready(loser, 60)
        assert loser.state(node) == "running", "it has not noticed yet"
        assert not loser.context_path.exists(), "it would lead applications to the other cluster"

        loser.kill(node)
        with pytest.raises(AddressTaken, match=r"another cluster, .*winner"):
            await _ready(loser, 60)
    finally:
        loser.kill_all()
        winner.kill_all()


def test_an_exited_node_has_not_lost_the_ports_that_the_relay_still_holds(tmp_path):
    local = LocalCluster.create(tmp_path / "cluster", 1, shards=1)
    put_behind_relay(local)
    (node,) = local.nodes
    with socket.create_server((HOST, node.peer_port)), socket.create_server((HOST, node.gossip_port)):
        local.check_listeners(node)
    with socket.create_server((HOST, local.network.relayed[node.node_id].peer_port)), pytest.raises(AddressTaken):
        local.check_listeners(node)
