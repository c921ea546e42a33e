"""Keeps the shard map up to date: each shard's leader reports the location of its replicas to the system shard.

The shard's committed configuration is the source of truth and the map is a cache of it, so moves need not be tracked. Whenever
a shard has been active, its leader's node compares the two, and proposes an update until they match. The map accepts only a
newer configuration (`Shard.precedes`), so late and duplicate proposals have no effect.

Invariant: only committed, non-joint configurations are proposed.
"""

from __future__ import annotations

import msgspec

from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE, ShardId
from cluster.node.core.clients.streams import Streams
from cluster.raft.messages import Configuration
from cluster.router.routing import RoutingTable
from cluster.shard.map.map import Placement, Split
from cluster.shard.replica import ShardReplica
from cluster.shard.system.program import DIVIDED_CHANNEL, OPERATOR, PLACE_CHANNEL, SPLIT_CHANNEL


class MapSync:
    """Proposes a shard map update to the system shard when the members of a shard that this node leads have changed.

    streams: the client streams over which the proposals are sent.
    """

    def __init__(self, streams: Streams, routing: RoutingTable) -> None:
        self._streams = streams
        self._routing = routing
        self._stream = 0
        self._proposed = 0

    def look_at(self, replica: ShardReplica, now_ms: float) -> bool:
        """Propose a shard's placement if the map is stale, and return whether it is. Called during housekeeping."""
        if not replica.leads:
            return False

        index = replica.raft.committed_configured_index
        known = self._routing.map.get(replica.id)
        if index == 0 or known is None or not known.precedes(index, replica.replica):
            return False
        committed = replica.raft.committed_configuration
        placements = placements_of(committed)
        if committed.outgoing or placements == known.replicas:
            return False  # only a learner changed, or the final configuration is still to come

        self._propose(PLACE_CHANNEL, {"shard": replica.id, "configured": index, "replicas": placements}, now_ms)
        return True

    def report_split(self, split: Split, child: ShardReplica, now_ms: float) -> None:
        """Report a completed split. Called on the node that leads the new shard."""
        payload = {
            "shard": split.shard,
            "at": split.at,
            "child": split.child,
            "configured": child.raft.committed_configured_index,
            "replicas": placements_of(child.raft.committed_configuration),
        }
        self._propose(DIVIDED_CHANNEL, payload, now_ms)

    def plan_split(self, shard: ShardId, at: int, now_ms: float) -> None:
        """Ask the system shard to plan the split of a shard at a key hash. The placement controller calls this."""
        self._propose(SPLIT_CHANNEL, {"shard": shard, "at": at}, now_ms)

    def _propose(self, channel: str, payload: dict[str, object], now_ms: float) -> None:
        if not self._stream:
            self._stream = self._streams.open(lambda *_: None)  # responses are ignored: the map shows the outcome
        self._proposed += 1
        encoded = msgspec.json.encode(payload)
        proposal = Operation(self._proposed, Kind.SEND, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), channel, encoded)
        self._streams.submit(self._stream, [proposal], now_ms)


def placements_of(configuration: Configuration) -> tuple[Placement, ...]:
    """The voters of a configuration and their nodes."""
    nodes = dict(configuration.places)
    return tuple([Placement(voter, nodes[voter]) for voter in configuration.voters])
