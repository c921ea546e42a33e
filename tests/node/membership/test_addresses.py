"""Tests for the addresses that a node advertises to peers and clients."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, patch

import msgspec
import pytest

from cluster.errors import ConfigurationInvalid, Unavailable
from cluster.foundation.access import Access, NodeAccess
from cluster.foundation.config import InitialNode, NodeConfig
from cluster.ids import NodeId
from cluster.node.membership.bootstrap import bootstrap
from cluster.node.membership.cluster_file import load_cluster_file
from cluster.node.membership.join_client import introduce_to
from cluster.node.membership.join_server import register_message
from cluster.node.membership.membership import Membership
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.node.membership.founding import a_cluster, boot, comes, configured, known

LISTED = (InitialNode(NodeId("n1"), "one", 1, 2, 3), InitialNode(NodeId("n2"), "two", 1, 2, 3))


@pytest.mark.parametrize(
    ("settings", "reached"),
    [
        ({}, "127.0.0.1"),
        ({"host": "10.0.0.9", "initial_nodes": LISTED}, "10.0.0.9"),
        ({"host": "0.0.0.0", "initial_nodes": LISTED}, "two"),
        ({"host": "::", "initial_nodes": LISTED}, "two"),
        ({"host": "0.0.0.0", "initial_nodes": LISTED, "advertise": "n2.example"}, "n2.example"),
        ({"host": "10.0.0.9", "advertise": "203.0.113.7"}, "203.0.113.7"),
        ({"host": "0.0.0.0"}, "0.0.0.0"),
    ],
)
def test_a_node_advertises_what_others_can_dial(settings: dict[str, Any], reached: str) -> None:
    config = NodeConfig(node_id="n2", data_dir="d", client_port=1, peer_port=2, gossip_port=3, replication_factor=1, **settings)
    assert config.advertised_host == reached


def test_a_wildcard_is_no_address_to_advertise() -> None:
    with pytest.raises(ConfigurationInvalid, match="advertise"):
        NodeConfig(node_id="n1", data_dir="d", advertise="0.0.0.0")


@pytest.mark.slow
async def test_peers_learn_the_ports_that_a_node_advertises(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (n1, address):
        ports = {"advertise_peer_port": 17401, "advertise_gossip_port": 17402}
        await boot(configured(tmp_path / "d", join=(address,), **ports))
        assert (known(n1, "n2").peer_port, known(n1, "n2").gossip_port) == (17401, 17402)


def test_the_list_of_initial_nodes_has_the_ports_that_others_dial() -> None:
    own = {"node_id": "n2", "data_dir": "d", "client_port": 1, "replication_factor": 1, "initial_nodes": LISTED}
    assert NodeConfig(peer_port=5, gossip_port=6, advertise_peer_port=2, advertise_gossip_port=3, **own).peer_port == 5
    with pytest.raises(ConfigurationInvalid, match="listens on or advertises"):
        NodeConfig(peer_port=5, gossip_port=6, **own)


@pytest.mark.parametrize("host", ["0.0.0.0", "::"])
async def test_a_node_with_peers_does_not_start_without_an_advertised_address(tmp_path: Path, host: str) -> None:
    with pytest.raises(ConfigurationInvalid, match="`advertise`"):
        await bootstrap(configured(tmp_path / "d", host=host, join=("127.0.0.1:9",)))
    assert not list((tmp_path / "d").iterdir())


@pytest.mark.usefixtures("no_peers")
async def test_a_node_keeps_its_address_when_later_starts_do_not_name_it(tmp_path: Path) -> None:
    listed = (InitialNode(NodeId("n1"), "one", 4, 5, 6), InitialNode(NodeId("n2"), "two", 1, 2, 3))
    await boot(configured(tmp_path / "d", host="0.0.0.0", insecure="on", initial_nodes=listed, replication_factor=1))
    again = await boot(configured(tmp_path / "d", host="0.0.0.0", insecure="on"))
    assert again.config.advertised_host == "two"


@pytest.mark.slow
async def test_a_newcomer_is_registered_under_its_advertised_address(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, host="0.0.0.0", insecure="on", advertise="127.0.0.1") as (n1, address):
        assert known(n1, "n1").host == "127.0.0.1"
        assert n1.gossip.core.own.address.host == "127.0.0.1"
        await boot(configured(tmp_path / "d", host="0.0.0.0", insecure="on", advertise="127.0.0.2", join=(address,)))
        assert known(n1, "n2").host == "127.0.0.2"
        kept = load_cluster_file(tmp_path / "d")
        assert kept is not None
        assert [each.host for each in kept.peers] == ["127.0.0.1", "127.0.0.2"]


async def test_a_single_node_on_a_wildcard_address_serves_and_tells_joiners_what_is_missing(tmp_path: Path) -> None:
    async with a_cluster(tmp_path, host="0.0.0.0", insecure="on") as (n1, address):
        with pytest.raises(ConfigurationInvalid, match="set `advertise` on n1"):
            await boot(configured(tmp_path / "d", join=(address,)))
        assert [each.node for each in n1.core.metadata.current.nodes] == ["n1"]


@pytest.mark.slow
async def test_a_newcomer_waits_until_a_restored_node_has_registered_its_address(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (n1, _):
        own = known(n1, "n1")

        async def register(host: str) -> None:
            await n1.network.system_document.send("node", register_message(msgspec.structs.replace(own, host=host)))
            await comes(lambda: known(n1, "n1").host == host)

        with patch.object(Membership, "_register_alone", AsyncMock(return_value=True)):
            await register("0.0.0.0")
            with pytest.raises(Unavailable, match="n1 has not registered its address yet"):
                await introduce_to(own.host, own.peer_port, configured(tmp_path / "d"), b"", bytes(16))
        await register(own.host)
        await introduce_to(own.host, own.peer_port, configured(tmp_path / "d"), b"", bytes(16))


def test_clients_are_sent_to_the_address_that_a_node_announces_for_them() -> None:
    places = [("n1", "10.0.0.1"), ("n2", "fd00::2"), ("n3", "10.0.0.3")]
    nodes = tuple(RegisteredNode(NodeId(name), MembershipState.ACTIVE, b"", host, 2, 3, 7400) for name, host in places)
    access = Access(nodes=(NodeAccess(NodeId("n3"), client_address="moot.example:443"), NodeAccess(NodeId("n1"), key=b"k")))
    metadata = ClusterMetadata(nodes=nodes, access=access)
    found = [metadata.client_address(name) for name in ("n1", "n2", "n3", "n4")]
    assert found == ["10.0.0.1:7400", "[fd00::2]:7400", "moot.example:443", ""]


@pytest.mark.slow
async def test_an_old_list_of_initial_nodes_does_not_replace_what_the_registry_said(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (n1, _):
        ports = n1.config.client_port, n1.config.peer_port, n1.config.gossip_port
    old = (InitialNode(NodeId("n1"), "elsewhere", *ports),)
    found = await boot(configured(tmp_path / "n1", "n1", ports, initial_nodes=old, replication_factor=1))
    assert [each.host for each in found.cluster_file.peers] == ["127.0.0.1"]


@pytest.mark.slow
async def test_a_client_address_is_registered_while_another_node_is_offline(tmp_path: Path) -> None:
    async with a_cluster(tmp_path) as (n1, address):
        await boot(configured(tmp_path / "n2", join=(address,)))
        await boot(configured(tmp_path / "n3", "n3", (4, 5, 6), join=(address,), advertise_clients="moot.example:443"))
        assert n1.core.metadata.current.client_address("n3") == "moot.example:443"
