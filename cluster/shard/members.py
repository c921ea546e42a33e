"""Maps the replicas of one shard to the nodes that host them.

Raft addresses replicas, whereas the node core addresses nodes. As in Raft, the mapping comes from the latest configuration in
the shard's log, committed or not, and is rolled back with it. The shard map is only a hint.

A new or lagging replica receives messages from replicas that are not yet in its configuration, such as a later leader. It
remembers the nodes of a few of these unknown replicas so that it can respond.

Invariant: a replica in the configuration exists only on its configured node, and messages in its name from any other node are
rejected. The exception is a new learner whose entry will be rolled back (see `disown`).
"""

from __future__ import annotations

from collections import Counter

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import NodeId, ReplicaId
from cluster.raft.configuration import MEMBERS_MAX
from cluster.raft.messages import Configuration, ReplicaNodes

STRANGERS_MAX = MEMBERS_MAX
"""The maximum number of unknown replicas to remember. The oldest is evicted first."""


class Members:
    """One replica's lookup table from the replica IDs of its shard to their nodes.

    Lookups search the configuration linearly. An index would waste memory: a configuration is small, and a node has thousands
    of these objects.

    shared_groups: a node-wide count of members by node, which includes this table's members until `release`.
    """

    __slots__ = ("_places", "_shared_groups", "_strangers")

    def __init__(self, configuration: Configuration, shared_groups: Counter[NodeId] | None = None) -> None:
        self._places: ReplicaNodes = ()
        self._shared_groups = shared_groups
        self._strangers: dict[ReplicaId, NodeId] = NO_ENTRIES
        self._set_places(configuration.places)

    def _set_places(self, places: ReplicaNodes) -> None:
        if self._shared_groups is not None and places != self._places:
            self._shared_groups.subtract([node for _, node in self._places])
            self._shared_groups.update([node for _, node in places])
        self._places = places

    def release(self) -> None:
        """Remove the members from the node-wide count, because the local replica has stopped."""
        if self._shared_groups is not None:
            self._shared_groups.subtract([node for _, node in self._places])
            self._shared_groups = None

    def adopt(self, configuration: Configuration) -> dict[ReplicaId, NodeId]:
        """Switch to another configuration, and return the members that it no longer includes."""
        before = self._places
        self._set_places(configuration.places)
        if before == self._places:
            return NO_ENTRIES
        known = {replica for replica, _ in self._places}
        left = {replica: node for replica, node in before if replica not in known}
        for replica in known:
            self._strangers.pop(replica, None)
        for replica, node in left.items():
            self.note_sender(replica, node)  # messages may still be sent to it
        return left

    def disown(self, replica: ReplicaId) -> None:
        """Forget the node of an uncommitted learner, because a message in its name came from another node.

        Only a committed entry creates a replica. The local entry will therefore be rolled back, and a later leader has
        reassigned the ID.
        """
        self._set_places(tuple([member for member in self._places if member[0] != replica]))

    def names(self, replica: ReplicaId, node: NodeId) -> bool:
        """Whether the configuration has `replica` on `node`."""
        return (replica, node) in self._places

    def admits(self, replica: ReplicaId, node: NodeId) -> bool:
        """Whether a message from `node` can come from `replica`."""
        known_node = self._place(replica)
        return known_node is None or known_node == node

    def note_sender(self, replica: ReplicaId, node: NodeId) -> None:
        """Remember that `replica` sent a message from `node`, unless the replica is in the configuration."""
        if self.has(replica) or self._strangers.get(replica) == node:
            return
        if not self._strangers:
            self._strangers = {}
        self._strangers.pop(replica, None)
        if len(self._strangers) >= STRANGERS_MAX:
            del self._strangers[next(iter(self._strangers))]
        self._strangers[replica] = node

    def node_of(self, replica: ReplicaId) -> NodeId | None:
        """Return the node that hosts a replica, or None if it is unknown."""
        return self._place(replica) or self._strangers.get(replica)

    def replica_on(self, node: NodeId) -> ReplicaId | None:
        """Return the member that `node` hosts, if any."""
        return next((replica for replica, where in self._places if where == node), None)

    def has(self, replica: ReplicaId) -> bool:
        return self._place(replica) is not None

    def _place(self, replica: ReplicaId) -> NodeId | None:
        for known, node in self._places:
            if known == replica:
                return node
        return None
