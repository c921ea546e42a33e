"""On which nodes the replicas of one shard run.

Raft addresses replicas, the pump addresses nodes. The places come from the newest configuration in the shard's log, committed
or not, as in Raft. If a configuration is rolled back, its places are too. The places in the shard map are only a hint.

A replica that is new or behind gets messages from replicas that its configuration does not name yet, such as a later leader.
These are strangers. It remembers from which nodes a few of them sent, to be able to answer.

Invariant: a replica that the configuration names is only on the node that the configuration says. Messages in its name from
another node are refused. The exception is a new learner whose entry will be rolled back: see `disown`.
"""

from __future__ import annotations

from cluster.empty import NO_ENTRIES
from cluster.ids import NodeId, ReplicaId
from cluster.raft.configuration import MEMBERS_MAX
from cluster.raft.messages import Configuration, Places

STRANGERS_MAX = MEMBERS_MAX
"""Strangers that are remembered. The oldest is forgotten first."""


class Members:
    """Replicas and nodes of one shard, as one of its replicas knows them.

    It has no index: it searches the configuration's own places, which are few. A node has thousands of these objects.
    """

    __slots__ = ("_places", "_strangers")

    def __init__(self, configuration: Configuration) -> None:
        self._places: Places = configuration.places
        self._strangers: dict[ReplicaId, NodeId] = NO_ENTRIES

    def adopt(self, configuration: Configuration) -> dict[ReplicaId, NodeId]:
        """Use another configuration. Returns the members that it leaves out."""
        before, self._places = self._places, configuration.places
        if before == self._places:
            return NO_ENTRIES
        known = {replica for replica, _ in self._places}
        left = {replica: node for replica, node in before if replica not in known}
        for replica in known:
            self._strangers.pop(replica, None)
        for replica, node in left.items():
            self.heard(replica, node)  # messages to it may still follow
        return left

    def disown(self, replica: ReplicaId) -> None:
        """Forget the place of a learner whose entry is not committed, because it speaks from another node. Only a committed
        entry creates a replica. So the entry here will be rolled back, and a later leader has given that id again.
        """
        self._places = tuple([place for place in self._places if place[0] != replica])

    def names(self, replica: ReplicaId, node: NodeId) -> bool:
        """Whether the configuration has `replica` on `node`."""
        return (replica, node) in self._places

    def admits(self, replica: ReplicaId, node: NodeId) -> bool:
        """Whether a message from `node` can come from `replica`."""
        place = self._place(replica)
        return place is None or place == node

    def heard(self, replica: ReplicaId, node: NodeId) -> None:
        """`replica` sent a message from `node`. Remember that if the configuration does not name the replica."""
        if self.has(replica) or self._strangers.get(replica) == node:
            return
        if not self._strangers:
            self._strangers = {}
        self._strangers.pop(replica, None)
        if len(self._strangers) >= STRANGERS_MAX:
            del self._strangers[next(iter(self._strangers))]
        self._strangers[replica] = node

    def node_of(self, replica: ReplicaId) -> NodeId | None:
        """The node of a replica; None if it is unknown."""
        return self._place(replica) or self._strangers.get(replica)

    def replica_on(self, node: NodeId) -> ReplicaId | None:
        """The member on this node."""
        return next((replica for replica, where in self._places if where == node), None)

    def has(self, replica: ReplicaId) -> bool:
        return self._place(replica) is not None

    def _place(self, replica: ReplicaId) -> NodeId | None:
        for known, node in self._places:
            if known == replica:
                return node
        return None
