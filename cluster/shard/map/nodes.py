"""The node registry: the members of the cluster, their addresses, and whether they may receive replicas.

Gossip only estimates which nodes are alive, while the registry is authoritative for membership. It is part of the system
document, so every change is a command in the log of shard 0. A node connects to and accepts messages from registered nodes
only.

Invariant: a removed node stays in the registry permanently, as REMOVED. Neither its name nor the ID of its data directory is
accepted again, because a reused ID could be counted twice in a quorum (nats-server#6403). A name always belongs to one data
directory, so a node with a wiped disk is a new node and needs a new name.
"""

from __future__ import annotations

import enum

import msgspec
from msgspec import Struct

from cluster.errors import IdentityFenced, InvalidRequest, NodeRemoved, UnderMaintenance, UnknownNode
from cluster.foundation.config import REPLICATION_FACTOR_DEFAULT
from cluster.foundation.http2.addresses import address_text
from cluster.ids import NodeId, ShardId

NODES_MAX = 1_024
"""The maximum size of the registry, including removed nodes."""
DIRECTORY_BYTES = 16
"""The length of a data directory's ID."""
REGIONS_LOG_VERSION = 9
"""The first log version in which a registration may have a region."""
HOST_PREFIX = "host "
"""Precedes a host's label in the maintenance lock. No node has such a name, but older releases store and respect the lock."""
MAINTAINED_HOST_CHARACTERS_MAX = 63 - len(HOST_PREFIX)
"""The longest label that fits in the lock."""


class MembershipState(enum.IntEnum):
    """A node's membership state, as set by operators."""

    ACTIVE = 1
    DRAINING = 2
    """The node transfers its leaderships to other nodes. It keeps its replicas, but receives no new ones."""
    DECOMMISSIONING = 3
    """The node moves both its leaderships and its replicas to other nodes."""
    REMOVED = 4
    """The node has been permanently removed."""


class RegisteredNode(Struct, frozen=True, array_like=True):
    """One node's entry in the node registry.

    standing: its membership state.
    directory: the ID of its data directory, or empty for a node in the initial map that has not registered yet.
    since_ms: when its membership state last changed, in Unix milliseconds.
    region: empty until the cluster requires `REGIONS_LOG_VERSION`.
    """

    node: NodeId
    standing: MembershipState
    directory: bytes
    host: str
    peer_port: int
    gossip_port: int
    client_port: int
    host_label: str = ""
    zone: str = ""
    since_ms: int = 0
    region: str = ""

    @property
    def belongs(self) -> bool:
        """Whether the node is still a member of the cluster."""
        return self.standing is not MembershipState.REMOVED

    @property
    def gateway_address(self) -> str:
        """The address for clients, unless the node advertises a different one (see `ClusterMetadata.client_address`)."""
        return address_text(self.host, self.client_port)

    @property
    def place(self) -> tuple[str, int, int, int, str, str, str]:
        """The node's addresses and labels."""
        return self.host, self.peer_port, self.gossip_port, self.client_port, self.host_label, self.zone, self.region

    def encodable(self) -> tuple[object, ...]:
        """Return the fields to encode. An empty region is omitted, so that releases without regions write the same bytes."""
        fields = msgspec.structs.astuple(self)
        return fields if self.region else fields[:-1]


class PlacementSettings(Struct, frozen=True, array_like=True):
    """The operator's settings for replica placement.

    frozen: whether the placement controller must not move any replica or leadership.
    frozen_shards: the shards that it must not move.
    replication_factor: the target number of voters per shard.
    maintenance: the holder of the maintenance lock: one node, one host (see `HOST_PREFIX`), or empty. Its replicas are not
        rebuilt elsewhere until `maintenance_until_ms` (Unix milliseconds).
    """

    frozen: bool = False
    frozen_shards: tuple[ShardId, ...] = ()
    replication_factor: int = REPLICATION_FACTOR_DEFAULT
    maintenance: str = ""
    maintenance_until_ms: int = 0

    def maintenance_holder(self, wall_ms: int) -> str | None:
        """Return the holder of the maintenance lock at `wall_ms` (Unix milliseconds), if any."""
        return self.maintenance if self.maintenance and wall_ms < self.maintenance_until_ms else None

    def check_maintenance(self, node: str, wall_ms: int) -> None:
        """Raise UnderMaintenance if the lock has another holder, because two nodes down could break a shard's quorum."""
        other = self.maintenance_holder(wall_ms)
        if other not in (None, node):
            raise UnderMaintenance(
                f"{other} is under maintenance, and only one node at a time is", node=other, until_ms=self.maintenance_until_ms
            )


Nodes = tuple[RegisteredNode, ...]
"""The node registry, sorted by name."""


def find(nodes: Nodes, node: str) -> RegisteredNode | None:
    """Return the node with this name, even a removed one, or None."""
    return next((each for each in nodes if each.node == node), None)


def get(nodes: Nodes, node: str) -> RegisteredNode:
    """Return the node with this name. Raises UnknownNode."""
    found = find(nodes, node)
    if found is None:
        names = ", ".join(each.node for each in nodes if each.belongs) or "none"
        raise UnknownNode(f"there is no node {node!r}; there are {names}")
    return found


def covers(maintained: str | None, node: str, host: str) -> bool:
    """Return whether the holder of the maintenance lock is this node or its host."""
    return maintained in (node, HOST_PREFIX + host)


def not_to_lead(nodes: Nodes, maintained: str | None) -> frozenset[NodeId]:
    """Return the nodes that must not receive leaderships. `maintained` is the holder of the maintenance lock."""
    return frozenset(
        each.node
        for each in nodes
        if each.standing is not MembershipState.ACTIVE or covers(maintained, each.node, each.host_label)
    )


def register_node(nodes: Nodes, newcomer: RegisteredNode) -> Nodes:
    """Return the registry after a node has joined or reported its addresses. It is unchanged if nothing differs.

    Raises NodeRemoved if the name or directory was removed, IdentityFenced if the name belongs to another directory or the
    directory to another name, and InvalidRequest if there are too many nodes.
    """
    assert len(newcomer.directory) == DIRECTORY_BYTES, "a node that registers has a data directory"
    before = find(nodes, newcomer.node)
    same = next((each for each in nodes if each.directory == newcomer.directory), None)

    if same is not None and not same.belongs:
        raise NodeRemoved(
            f"this data directory was node {same.node}, which was removed from the cluster for good; "
            "start with an empty data directory, under a new name",
            node=same.node,
        )
    if before is not None and not before.belongs:
        raise NodeRemoved(
            f"node {before.node} was removed from the cluster for good; start under a name that it never had", node=before.node
        )
    if same is not None and same.node != newcomer.node:
        raise IdentityFenced(
            f"this data directory is node {same.node} of the cluster: start it under that name, or with an empty directory",
            node=same.node,
        )

    if before is None:
        if len(nodes) >= NODES_MAX:
            raise InvalidRequest(f"a cluster has at most {NODES_MAX} nodes, the removed ones included")
        return _with(nodes, newcomer)
    if before.directory not in (b"", newcomer.directory):
        raise IdentityFenced(
            f"another data directory is node {before.node} of the cluster: an empty disk is a new node; start it under a new "
            f"name, and take the old one away with `moot node decommission {before.node}`",
            node=before.node,
        )
    if (before.directory, before.place) == (newcomer.directory, newcomer.place):
        return nodes
    return _with(nodes, msgspec.structs.replace(newcomer, standing=before.standing, since_ms=before.since_ms))


def with_standing(nodes: Nodes, node: str, standing: MembershipState, now_ms: int) -> Nodes:
    """Return the registry with a node's membership state set to `standing`, or unchanged if it already is.

    The caller must first check what remains on the node. Raises UnknownNode, NodeRemoved, or InvalidRequest for the removal of
    a node that is not decommissioning.
    """
    before = get(nodes, node)
    if before.standing is standing:
        return nodes
    if not before.belongs:
        raise NodeRemoved(f"node {node} was removed from the cluster for good", node=node)
    if standing is MembershipState.REMOVED and before.standing is not MembershipState.DECOMMISSIONING:
        raise InvalidRequest(f"node {node} is decommissioned first: moot node decommission {node}")
    return _with(nodes, msgspec.structs.replace(before, standing=standing, since_ms=now_ms))


def without(nodes: Nodes, lost: tuple[NodeId, ...], now_ms: int) -> Nodes:
    """Return the registry with permanently lost nodes removed. Raises UnknownNode, or InvalidRequest if none would remain."""
    if not nodes:
        return nodes
    for name in lost:
        before = get(nodes, name)
        if before.belongs:
            nodes = _with(nodes, msgspec.structs.replace(before, standing=MembershipState.REMOVED, since_ms=now_ms))
    if not any(each.belongs for each in nodes):
        raise InvalidRequest("the last node of a cluster stays")
    return nodes


def _with(nodes: Nodes, one: RegisteredNode) -> Nodes:
    known = {each.node: each for each in nodes} | {one.node: one}
    return tuple(known[name] for name in sorted(known))
