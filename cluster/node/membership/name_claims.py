"""The rule that decides which node stops when two clusters list the same node. This module performs no I/O.

A node that creates a cluster cannot know that another one already lists it. The other cluster's members do know, so each
introduction carries the sender's registry entry for the receiver, which is called a claim.

Invariants:
- A node that creates a cluster at the address at which an older, serving cluster lists its name stops.
- No cluster stops because of a node that has moved to an address that a cluster with another ID lists, or has joined there.
- A cluster that has registered a directory for the name never stops because of that name.
- A node without a leader, such as a leftover of an abandoned cluster, stops no node of a cluster with another ID.
"""

from __future__ import annotations

import enum

from cluster.node.transport.peer_wire import Introduction, NameClaim
from cluster.shard.map import nodes as registry
from cluster.shard.map.nodes import Nodes, RegisteredNode


class Loser(enum.Enum):
    """The side of an introduction that must stop."""

    SENDER = enum.auto()
    RECEIVER = enum.auto()


def make_claim(nodes: Nodes, member: RegisteredNode, *, serves: bool) -> NameClaim:
    """Return the claim of the cluster with the registry `nodes` on one of its members."""
    return NameClaim(member.node, member.directory.hex(), member.gossip_port, min(each.since_ms for each in nodes), serves)


def find_loser(
    introduction: Introduction, own: NameClaim, cluster_id: str, nodes: Nodes, *, is_at_origin: bool
) -> Loser | None:
    """Return the side that must stop because of an authenticated introduction, if any.

    own: the claim of the receiver's cluster on the receiver.
    cluster_id, nodes: the ID and the registry of that cluster.
    is_at_origin: whether the receiver created that cluster at its present address.
    """
    claim = introduction.claim
    if claim is None or claim.node != own.node or claim.directory == own.directory:
        return None

    if introduction.cluster_id == cluster_id:
        # A sender without a quorum counts, because it may have the last copy, unless this cluster has replaced it as well.
        sender = registry.find(nodes, introduction.node)
        is_replaced = sender is not None and (not sender.belongs or sender.directory.hex() not in ("", introduction.directory))
        if claim.directory and (claim.serves or not is_replaced):
            return Loser.RECEIVER
        return None

    # Unrelated clusters use the same names, and networks reassign addresses. On one machine, a single port may recur by chance.
    if not claim.serves or not is_at_origin or claim.gossip_port != own.gossip_port:
        return None
    if claim.created_ms <= own.created_ms:
        return Loser.RECEIVER
    if own.serves and not claim.directory:
        return Loser.SENDER
    return None
