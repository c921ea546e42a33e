"""Keeps the shard map up to date: the leader of each shard tells the system shard where the replicas are.

The shard's own committed configuration is the truth, and the map is a copy of it. So no move needs to be remembered. Whenever a
shard did something, its leader's node compares the two, and proposes a change until the map agrees. The map takes only newer
configurations, by the index of their entry, so late and repeated proposals change nothing.

Invariant: only committed configurations that are not joint are proposed.
"""

from __future__ import annotations

import msgspec

from cluster.core.clients.streams import Streams
from cluster.ids import ShardId
from cluster.raft.messages import Configuration
from cluster.router import Router
from cluster.session.operations import Kind, Operation
from cluster.shard.replica import ShardReplica
from cluster.shard.system.program import DIVIDED_CHANNEL, OPERATOR, PLACE_CHANNEL, SPLIT_CHANNEL
from cluster.shardmap.map import SYSTEM_KEY, SYSTEM_SPACE, Placement, Split


class MapSync:
    """Compares the shards that this node leads with the shard map. streams: carry proposals to the system shard."""

    def __init__(self, streams: Streams, router: Router) -> None:
        self._streams = streams
        self._router = router
        self._stream = 0
        self._proposed = 0

    def look_at(self, replica: ShardReplica, now_ms: float) -> bool:
        """Propose a shard's placements if the map is outdated. Returns whether it is. Called at housekeeping."""
        if not replica.leads:
            return False
        index = replica.raft.committed_configured_index
        known = self._router.map.get(replica.id)
        if index == 0 or known is None or index <= known.configured:
            return False
        committed = replica.raft.committed_configuration
        placements = placements_of(committed)
        if committed.outgoing or placements == known.replicas:
            return False  # only a learner changed, or the configuration after a joint one follows
        self._propose(PLACE_CHANNEL, {"shard": replica.id, "configured": index, "replicas": placements}, now_ms)
        return True

    def report_split(self, split: Split, child: ShardReplica, now_ms: float) -> None:
        """Report that a split is done. The node that leads the new shard calls this."""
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
            self._stream = self._streams.open(lambda *_: None)  # the map shows what came of it
        self._proposed += 1
        encoded = msgspec.json.encode(payload)
        proposal = Operation(self._proposed, Kind.SEND, SYSTEM_SPACE, SYSTEM_KEY, str(OPERATOR), channel, encoded)
        self._streams.submit(self._stream, [proposal], now_ms)


def placements_of(configuration: Configuration) -> tuple[Placement, ...]:
    """The voters of a configuration and their nodes."""
    places = dict(configuration.places)
    return tuple([Placement(voter, places[voter]) for voter in configuration.voters])
