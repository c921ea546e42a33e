"""Applies changes to cluster membership (nodes, their addresses and their membership state) and to the placement settings.

This module checks only what every replica can verify from the cluster metadata. The node that receives the request checks the
rest: whether a shard would have too few replicas, whether a clock is wrong, and what remains on a node.
"""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from cluster.errors import InvalidPayload, InvalidRequest, NodeHolds, StaleRegistry
from cluster.ids import NodeId, ShardId, check_node
from cluster.shard.map import nodes as registry
from cluster.shard.map.map import MapState
from cluster.shard.map.nodes import DIRECTORY_BYTES, MembershipState, Nodes, PlacementSettings, RegisteredNode

ANY_EPOCH = -1
"""An expected membership epoch that matches any epoch."""
FROZEN_SHARDS_MAX = 1_024
NUMBER_MAX = (1 << 53) - 1

Port = Annotated[int, Meta(ge=1, le=65_535)]
Host = Annotated[str, Meta(min_length=1, max_length=253)]
Label = Annotated[str, Meta(max_length=63)]
Time = Annotated[int, Meta(ge=0, le=NUMBER_MAX)]
Epoch = Annotated[int, Meta(ge=ANY_EPOCH, le=NUMBER_MAX)]
Directory = Annotated[str, Meta(pattern="^([0-9a-f]{32})?$")]


class Registration(Struct, forbid_unknown_fields=True, frozen=True):
    """The identity, addresses and labels that a node reports when it registers.

    directory: the ID of its data directory, in hexadecimal. It is empty only in a new cluster's bootstrap list.
    region: sent only with log version 9.
    """

    node: str
    directory: Directory
    host: Host
    peer_port: Port
    gossip_port: Port
    client_port: Port
    host_label: Label = ""
    zone: Label = ""
    region: Label | UnsetType = UNSET

    def node_at(self, now_ms: int) -> RegisteredNode:
        """Return the node in its stored form."""
        return RegisteredNode(
            NodeId(self.node),
            MembershipState.ACTIVE,
            bytes.fromhex(self.directory),
            self.host,
            self.peer_port,
            self.gossip_port,
            self.client_port,
            self.host_label,
            self.zone,
            now_ms,
            "" if self.region is UNSET else self.region,
        )


class Register(Registration, forbid_unknown_fields=True, frozen=True, tag_field="do", tag="register"):
    """A request by a node to join the cluster or to update its address."""


class SetStanding(Struct, forbid_unknown_fields=True, frozen=True, tag_field="do", tag="standing"):
    """A request to change the membership state (`MembershipState`) of a node.

    expected: the membership epoch at which the sender validated the change.
    """

    node: str
    standing: MembershipState
    expected: Epoch = ANY_EPOCH


NodeRequest = Register | SetStanding


class Settings(Struct, forbid_unknown_fields=True, frozen=True):
    """A request to update the placement settings. Fields that are None stay unchanged.

    To end a node's maintenance, send the node's name again with an end time in the past.

    expected_factor: the replication factor that the request assumes. Sent only with log version 9.
    """

    frozen: bool | None = None
    frozen_shards: Annotated[tuple[ShardId, ...], Meta(max_length=FROZEN_SHARDS_MAX)] | None = None
    replication_factor: Annotated[int, Meta(ge=1, le=7)] | None = None
    maintenance: Label | None = None
    maintenance_until_ms: Time | None = None
    expected_factor: int | UnsetType = UNSET


def check(request: Registration | SetStanding) -> None:
    """Validate a request before it is logged. Raises InvalidName or InvalidPayload."""
    check_node(request.node)
    if isinstance(request, Registration) and len(request.directory) != 2 * DIRECTORY_BYTES:
        raise InvalidPayload("a node that joins says which data directory it has")


def first_nodes(listed: tuple[Register, ...], now_ms: int) -> Nodes:
    """Return the bootstrap nodes of a new cluster. Raises InvalidPayload or InvalidName."""
    names = sorted(each.node for each in listed)
    if len(set(names)) != len(names):
        raise InvalidPayload("first nodes have different names")
    for each in listed:
        check_node(each.node)
    return tuple(each.node_at(now_ms) for each in sorted(listed, key=lambda each: each.node))


def decide(request: NodeRequest, nodes: Nodes, epoch: int, shard_map: MapState | None, now_ms: int) -> Nodes:
    """Return the nodes after a request, or the same object if nothing changes.

    Raises StaleRegistry if the membership changed concurrently, NodeHolds if a node to be removed still has replicas, or any
    error from `cluster.shard.map.nodes`.
    """
    if isinstance(request, Register):
        return registry.register_node(nodes, request.node_at(now_ms))
    if request.expected not in (ANY_EPOCH, epoch):
        raise StaleRegistry("the nodes of the cluster changed meanwhile; look again", members_epoch=epoch)
    after = registry.with_standing(nodes, request.node, request.standing, now_ms)
    if request.standing is MembershipState.REMOVED and after is not nodes and shard_map is not None:
        left = [shard.shard for shard in shard_map.shards if shard.replica_on(NodeId(request.node)) is not None]
        if left:
            raise NodeHolds(f"node {request.node} still holds replicas of {len(left)} shards", shards=len(left))
        if not any(each.belongs for each in after):
            raise InvalidRequest("the last node of a cluster stays")
    return after


def settle(request: Settings, before: PlacementSettings, now_ms: int) -> PlacementSettings:
    """Return the placement settings after a request. Raises UnderMaintenance or InvalidRequest."""
    factor = before.replication_factor
    if request.expected_factor is not UNSET and factor not in (request.expected_factor, request.replication_factor):
        raise InvalidRequest(f"another request has changed the replication factor to {factor}")
    if request.maintenance is not None:
        before.check_maintenance(request.maintenance, now_ms)
    given = {name: value for name in request.__struct_fields__ if (value := getattr(request, name)) is not None}
    del given["expected_factor"]
    if "frozen_shards" in given:
        given["frozen_shards"] = tuple(sorted(set(given["frozen_shards"])))
    return msgspec.structs.replace(before, **given)
