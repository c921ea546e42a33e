"""Tests for the node registry: which nodes may join under which names, and the effect of removal."""

from __future__ import annotations

import pytest

from cluster.errors import IdentityFenced, InvalidRequest, NodeRemoved, UnknownNode
from cluster.ids import NodeId
from cluster.shard.map import nodes as registry
from cluster.shard.map.nodes import NODES_MAX, MembershipState, Nodes, RegisteredNode


def node(name: str, number: int, port: int = 7000, since_ms: int = 0) -> RegisteredNode:
    return RegisteredNode(
        NodeId(name), MembershipState.ACTIVE, bytes([number]) * 16, "127.0.0.1", port, port + 1, port + 2, since_ms=since_ms
    )


def cluster(*names: str) -> Nodes:
    nodes: Nodes = ()
    for number, name in enumerate(names, 1):
        nodes = registry.register_node(nodes, node(name, number))
    return nodes


def test_registering_again_from_the_same_directory_changes_nothing() -> None:
    nodes = cluster("n1", "n2")
    assert registry.register_node(nodes, node("n2", 2)) is nodes


def test_nodes_are_kept_by_name() -> None:
    assert [each.node for each in cluster("n3", "n1", "n2")] == ["n1", "n2", "n3"]


def test_a_new_address_is_accepted_from_the_registered_directory_and_keeps_the_node_state() -> None:
    nodes = registry.with_standing(cluster("n1", "n2"), "n2", MembershipState.DRAINING, 7)
    moved = registry.get(registry.register_node(nodes, node("n2", 2, port=9000, since_ms=50)), "n2")
    assert (moved.peer_port, moved.standing, moved.since_ms) == (9000, MembershipState.DRAINING, 7)


def test_a_wiped_disk_is_refused_under_the_old_name() -> None:
    """The most reported accident of Raft systems; nats-server#2792."""
    with pytest.raises(IdentityFenced, match="moot node decommission n2"):
        registry.register_node(cluster("n1", "n2"), node("n2", 9))


def test_one_directory_is_never_two_nodes() -> None:
    with pytest.raises(IdentityFenced, match="n2"):
        registry.register_node(cluster("n1", "n2"), node("n3", 2))


def test_an_initial_node_reports_its_directory_once() -> None:
    unknown = RegisteredNode(NodeId("n1"), MembershipState.ACTIVE, b"", "127.0.0.1", 7000, 7001, 7002)
    told = registry.register_node((unknown,), node("n1", 1))
    assert registry.get(told, "n1").directory == bytes([1]) * 16
    with pytest.raises(IdentityFenced):
        registry.register_node(told, node("n1", 2))


def test_neither_the_name_nor_the_directory_of_a_removed_node_can_be_reused() -> None:
    """Trap 27; nats-server#6403 counted such ids twice."""
    nodes = registry.with_standing(cluster("n1", "n2"), "n2", MembershipState.DECOMMISSIONING, 1)
    nodes = registry.with_standing(nodes, "n2", MembershipState.REMOVED, 2)
    for newcomer in (node("n2", 2), node("n2", 9), node("n9", 2)):
        with pytest.raises(NodeRemoved):
            registry.register_node(nodes, newcomer)
    for standing in (MembershipState.ACTIVE, MembershipState.DRAINING, MembershipState.DECOMMISSIONING):
        with pytest.raises(NodeRemoved):
            registry.with_standing(nodes, "n2", standing, 3)


def test_a_removal_is_announced_first() -> None:
    with pytest.raises(InvalidRequest, match="moot node decommission n2"):
        registry.with_standing(cluster("n1", "n2"), "n2", MembershipState.REMOVED, 1)


def test_setting_the_same_node_state_again_changes_nothing() -> None:
    nodes = registry.with_standing(cluster("n1"), "n1", MembershipState.DRAINING, 5)
    assert registry.with_standing(nodes, "n1", MembershipState.DRAINING, 9) is nodes
    assert registry.get(nodes, "n1").since_ms == 5


def test_the_error_for_an_unknown_node_lists_the_known_ones() -> None:
    with pytest.raises(UnknownNode, match="n1, n2"):
        registry.with_standing(cluster("n1", "n2"), "n7", MembershipState.DRAINING, 1)


def test_the_registry_is_bounded() -> None:
    full = tuple(
        RegisteredNode(NodeId(f"n{number:05}"), MembershipState.ACTIVE, number.to_bytes(16, "big"), "h", 1, 2, 3)
        for number in range(1, NODES_MAX + 1)
    )
    with pytest.raises(InvalidRequest, match=str(NODES_MAX)):
        registry.register_node(full, node("z", 255))
