"""Asks a shard's voters whether it has two complete copies, which makes a reserve unnecessary.

The shard map cannot answer this, because a new replica votes before it has the command history.

Invariant: a response counts for one housekeeping round only, so a voter that is down confirms nothing.
"""

from __future__ import annotations

from collections.abc import Iterable

from cluster.core.context import CoreContext
from cluster.core.replicas.held import is_unsettled
from cluster.ids import NodeId
from cluster.raft.quorum import VoteResult, vote_result
from cluster.shard.messages.ready import CopyQuery, CopyReply
from cluster.shard.replica import ShardReplica
from cluster.shardmap.map import Shard

QUERY_SEMANTICS = 4
"""The log version from which every node understands a `CopyQuery`."""


class SecondCopies:
    """The component that asks voters about their copies on behalf of this node's reserves, and answers such queries."""

    def __init__(self, context: CoreContext) -> None:
        self._context = context
        self._replies: dict[tuple[NodeId, CopyQuery], CopyReply | None] = {}
        """The queries of the current round, with the responses so far."""

    def ask(self, shards: Iterable[Shard]) -> None:
        """Discard all responses, and query the voters of these shards."""
        self._replies = {}
        self.ask_also(shards)

    def ask_also(self, shards: Iterable[Shard]) -> None:
        """Query the voters of these shards, unless they have been queried in this round."""
        context = self._context
        for node, query in [each for shard in shards for each in _queries(shard)] if self._may_ask else ():
            if (node, query) in self._replies:
                continue
            self._replies[node, query] = self._reply_to(query) if node == context.node else None
            if node != context.node and node in context.connected:
                context.turn.send_now(node, query)

    def is_confirmed(self, shard: Shard) -> bool:
        """Whether a majority of the voters has responded, and either two have the whole history or none can obtain it.

        An only voter counts as two. While older releases may be running, it is enough that a majority is reachable.
        """
        voters = len(shard.replicas)
        if not self._may_ask:
            return self.has_majority(shard)
        replies = [reply for each in _queries(shard) if (reply := self._replies.get(each)) is not None]
        complete = sum(each.has_history for each in replies)
        return 2 * len(replies) > voters and (complete >= min(2, voters) or (not complete and len(replies) == voters))

    def has_majority(self, shard: Shard) -> bool:
        """Whether a majority of the voters that the map lists is reachable."""
        return 2 * sum(self._is_reachable(place.node) for place in shard.replicas) > len(shard.replicas)

    def has_quorum(self, leader: ShardReplica) -> bool:
        """Whether a majority of a local leader's voters is reachable. A quiescent leader does not step down without one."""
        now = leader.raft.configuration
        return vote_result(now, {each: self._is_reachable(node) for each, node in now.places}) is VoteResult.WON

    def _is_reachable(self, node: NodeId) -> bool:
        context = self._context
        return node == context.node or (node in context.connected and node not in context.liveness.silent)

    def on_query(self, node: NodeId, item: CopyQuery, now_ms: float) -> None:
        """Respond if the local replica has all the data that it can get."""
        if (reply := self._reply_to(item)) is not None:
            self._context.turn.send_when_durable(node, reply)

    def on_reply(self, node: NodeId, item: CopyReply, now_ms: float) -> None:
        """Record a voter's response."""
        if (node, item.query) in self._replies:
            self._replies[node, item.query] = item

    @property
    def _may_ask(self) -> bool:
        return self._context.metadata.semantics >= QUERY_SEMANTICS

    def _reply_to(self, query: CopyQuery) -> CopyReply | None:
        replica = self._context.replicas.get(query.shard)
        if replica is None or (replica.replica, replica.cache.interval[1]) != (query.replica, query.end):
            return None
        if not replica.raft.configuration.voters or is_unsettled(replica) or replica.stored.expects_history:
            return None
        return CopyReply(query, has_history=replica.stored.lacking is None)


def _queries(shard: Shard) -> list[tuple[NodeId, CopyQuery]]:
    return [(place.node, CopyQuery(shard.shard, place.replica, shard.end)) for place in shard.replicas]
