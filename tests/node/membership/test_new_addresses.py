"""Tests for restarting all nodes at new addresses, as with another network, restored machines or new pods.

Registering an address requires a leader, and electing a leader requires that the nodes find each other first.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cluster.foundation.config import InitialNode
from cluster.foundation.durable_files import replace_file
from cluster.foundation.security.secrets import Secrets
from cluster.gossip.messages import State
from cluster.ids import NodeId
from cluster.node.membership import cluster_file, membership
from cluster.node.membership.address_overrides import AddressOverrides
from cluster.node.node import Node
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from cluster.tools.local.ports import choose_ports
from tests.listening import TIMEOUT_S
from tests.node.membership.founding import STEADY, a_cluster, comes, configured

pytestmark = pytest.mark.slow

NAMES = ("n1", "n2", "n3")
Ports = tuple[int, ...]


def listed(places: dict[str, Ports]) -> tuple[InitialNode, ...]:
    return tuple(InitialNode(NodeId(name), "127.0.0.1", *ports) for name, ports in places.items())


def new_places() -> dict[str, Ports]:
    return dict(zip(NAMES, choose_ports(3, 3), strict=True))


@contextlib.asynccontextmanager
async def running(folder: Path, places: dict[str, Ports], told: dict[str, dict[str, Any]]) -> AsyncIterator[list[Node]]:
    nodes = [
        Node(configured(folder / name, name, ports, shard_count=1, **STEADY, **told[name])) for name, ports in places.items()
    ]
    await asyncio.gather(*(node.start() for node in nodes))
    try:
        yield nodes
    finally:
        await asyncio.gather(*(node.stop() for node in nodes))


def peer_ports(places: dict[str, Ports]) -> dict[str, int]:
    return {name: ports[1] for name, ports in places.items()}


def seen_by(node: Node) -> dict[str, int]:
    """The nodes that this one sees alive, each with the peer port that its registry has."""
    if not node.core.metadata.current.nodes:
        return {}
    statuses = [each for each in node.network.members.node_statuses() if each.state is State.ALIVE]
    return {each.node: each.registered.peer_port for each in statuses if each.registered is not None}


async def seen_at_last(nodes: list[Node], expected: dict[str, int]) -> list[dict[str, int]]:
    """What each node sees as soon as that is `expected` everywhere, or after a limited time."""
    with contextlib.suppress(TimeoutError):
        await comes(lambda: all(seen_by(node) == expected for node in nodes))
    return [seen_by(node) for node in nodes]


@pytest.mark.parametrize("secure", [False, True], ids=["plain", "secure"])
@pytest.mark.extended
async def test_nodes_find_each_other_again_when_all_addresses_changed(tmp_path: Path, secure: bool) -> None:
    (tmp_path / "secrets").write_text(Secrets.create().encode())
    first = new_places()
    begins = {"initial_nodes": listed(first), "secrets_file": str(tmp_path / "secrets") if secure else ""}
    async with running(tmp_path, first, dict.fromkeys(NAMES, begins)) as nodes:
        assert await seen_at_last(nodes, peer_ports(first)) == [peer_ports(first)] * 3

    second = new_places()
    to_n1 = {"join": (f"127.0.0.1:{second['n1'][1]}",)}
    async with running(tmp_path, second, {"n1": {}, "n2": to_n1, "n3": to_n1}) as nodes:
        assert await seen_at_last(nodes, peer_ports(second)) == [peer_ports(second)] * 3

    third = new_places()
    async with running(tmp_path, third, {name: {"initial_nodes": listed(third)} for name in NAMES}) as nodes:
        assert await seen_at_last(nodes, peer_ports(third)) == [peer_ports(third)] * 3


def test_a_self_reported_address_is_used_until_the_registry_has_a_newer_one() -> None:
    def at(host: str) -> RegisteredNode:
        return RegisteredNode(NodeId("n1"), MembershipState.ACTIVE, b"", host, 7401, 7402, 7400)

    relocated = AddressOverrides()
    assert relocated.learn(at("old"), at("new"))
    assert not relocated.learn(at("old"), at("new")), "it is no news any more"
    assert relocated.address_of(at("old")) == ("new", 7401)
    assert relocated.address_of(at("newer")) == ("newer", 7401)
    assert relocated.address_of(at("old")) == ("old", 7401)


async def test_a_node_is_found_at_its_old_address_after_a_start_with_a_wrong_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a majority the wrong address is never registered, so no later registration replaces it."""
    monkeypatch.setattr(membership, "RECHECK_S", 0.5)
    places = dict(zip(NAMES, choose_ports(2, 3), strict=False))
    begins = {"initial_nodes": listed(places), "replication_factor": 1}
    async with running(tmp_path, places, dict.fromkeys(places, begins)) as nodes:
        await comes(lambda: all(seen_by(node) and all(each.directory for each in node.network.members.nodes) for node in nodes))

    first, second = {"n1": places["n1"]}, {"n2": places["n2"]}
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        async with running(tmp_path, first, {"n1": {}}) as (n1,):
            async with running(tmp_path, second, {"n2": {"advertise_peer_port": deaf.getsockname()[1]}}):
                await comes(lambda: bool(n1.network.members._relocated.addresses))
            async with running(tmp_path, second, {"n2": {}}) as (n2,), asyncio.timeout(25):
                await comes(lambda: "n2" in n1.core.connected)
                await n2.network.system_document.send("placement", {"frozen": True})
                await comes(lambda: all(seen_by(node) == peer_ports(places) for node in (n1, n2)))


async def test_a_node_whose_disk_is_full_continues_when_another_one_joins(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It cannot save the addresses of its peers for its next start."""
    places = new_places()
    async with a_cluster(tmp_path) as (n1, address):

        def replace_unless_full(path: Path, data: bytes) -> None:
            if path.parent.name == "n1":
                raise OSError(errno.ENOSPC, "No space left on device")
            replace_file(path, data)

        monkeypatch.setattr(cluster_file, "replace_file", replace_unless_full)
        async with asyncio.timeout(TIMEOUT_S), running(tmp_path, {"n2": places["n2"]}, {"n2": {"join": (address,)}}):
            await comes(lambda: "n2" in n1.core.connected)
            monkeypatch.undo()
            await n1.network.system_document.send("placement", {"frozen": True})
            await comes(lambda: [each.node_id for each in n1.network.saved_peers.cluster_file.peers] == ["n1", "n2"])
        assert cluster_file.load_cluster_file(tmp_path / "n1") == n1.network.saved_peers.cluster_file
