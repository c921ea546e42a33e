"""Redirects clients to another gateway when this node cannot reach their shard's leader but other nodes can.

In a partial network partition, only the link between two nodes fails. The shard keeps its leader, but the clients of one
gateway cannot reach it. When a client needs such a shard, this node queries its peers, once for all its clients, and repeats
the query every half election timeout until it reaches the leader. A reply counts only if the peer has just had contact with the
leader, so a dead leader is not mistaken for a failed link.

A node that cannot reach a majority of the cluster gets no such replies. It assumes that the leader, if there is one, is among
the nodes that it cannot reach.

In a large cluster, every node may need the same leaderless shard. A node therefore queries only the shard's replicas and a few
other peers, unless one of them unexpectedly fails to reply.

Invariant: a client is redirected only after the leader has been unreachable for an election timeout. No messages are sent while
all leaders are reachable.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from cluster.errors import LeaderOutOfReach
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId, Term, is_router
from cluster.node.core.context import CoreContext
from cluster.shard.messages.ready import ReachItem, ReachReply, ReachRequest

NAMED_MAX = 5
"""The maximum number of gateways in a redirect."""
ASKED_MAX = 4_096
"""The maximum number of shards in one query to a peer."""
RETRY_AFTER_MS = 250
"""The retry delay for clients that do not know another gateway or cannot switch to it."""
_NEVER = float("inf")


@dataclass(slots=True)
class _RedirectState:
    """The state for redirecting the clients of one shard, whose leader this node has been unable to reach since `since_ms`.

    replies: each peer's latest reply about this shard: the term, the leader, the number of nodes that the peer cannot reach,
    and when the reply arrived.
    failures: the errors that redirect clients. Each error lists the best gateways, and each puts a different gateway first.
    Empty while clients should keep waiting on this node.
    """

    since_ms: float
    replies: dict[NodeId, tuple[Term, NodeId, int, float]] = field(default_factory=dict)
    failures: list[Failure] = field(default_factory=list)
    turn: int = 0


class UnreachableLeaders:
    """A background task that detects partial network partitions and redirects clients to gateways that can reach the leader.

    reached: returns a shard's leader if it is reachable from this node.
    patience_ms: the election timeout.
    began_ms: the start time of this process, before which no heartbeat could arrive.
    """

    def __init__(
        self,
        context: CoreContext,
        reached: Callable[[ShardId], NodeId | None],
        patience_ms: float,
        began_ms: float,
    ) -> None:
        self._node = context.node
        self._peers = context.peers
        self._connected = context.connected
        self._routing = context.routing
        self._metadata = context.metadata
        self._liveness = context.liveness
        self._pacer = context.pacer
        self._turn = context.turn
        self._schedule = context.schedule
        self._reached = reached
        self._patience_ms = patience_ms
        self._began_ms = began_ms

        self._wanted: dict[ShardId, None] = {}
        self._missed: dict[ShardId, _RedirectState] = {}
        self._awaited: dict[NodeId, float] = {}
        """The seemingly healthy peers that have not replied to a query, and when they were asked."""
        self._due_ms = _NEVER
        self.busy = False  # `deadline_ms` signals pending work instead

    def want(self, shard: ShardId) -> None:
        """Record that a client needs a shard whose leader is not known to be reachable."""
        if shard not in self._missed:
            self._wanted[shard] = None
            self._schedule.tasks_due = True

    def failure(self, shard: ShardId) -> Failure | None:
        """Return the redirect error for a client of this shard, or None if the client should wait on this node."""
        missed = self._missed.get(shard) if self._missed else None
        if missed is None or not missed.failures:
            return None
        missed.turn += 1
        return missed.failures[missed.turn % len(missed.failures)]

    @property
    def sends_away(self) -> bool:
        """Whether clients of any data shard are being redirected. Admin requests to the system shard do not count."""
        return any(missed.failures for shard, missed in self._missed.items() if shard != SYSTEM_SHARD)

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work."""
        return -_NEVER if self._wanted else self._due_ms

    def tick(self, now_ms: float) -> None:
        """Query peers about newly needed shards, and periodically about all whose leader is still unreachable."""
        if not self._wanted and now_ms < self._due_ms:
            return

        asked = self._wanted
        if now_ms >= self._due_ms:
            for shard in [shard for shard in self._missed if self._reached(shard) is not None]:
                del self._missed[shard]
            heard = self._responsive_peers(now_ms)
            for missed_shard, missed in self._missed.items():
                self._judge(missed_shard, missed, heard, now_ms)
            asked = dict.fromkeys(self._missed) | asked
            self._due_ms = _NEVER

        self._wanted = {}
        for shard in asked:
            self._missed.setdefault(shard, _RedirectState(now_ms))
        if not asked:
            self._awaited.clear()
            return

        self._due_ms = min(self._due_ms, now_ms + self._patience_ms / 2)
        request = ReachRequest(list(asked)[:ASKED_MAX])
        witnesses = self._choose_witnesses(request.shards, now_ms) if self._pacer.enabled else self._connected
        self._pacer.wanted.update(witnesses)  # pauses would hide that this node is isolated
        for node in sorted(witnesses):
            self._turn.send_now(node, request)

    def _choose_witnesses(self, shards: list[ShardId], now_ms: float) -> set[NodeId]:
        """Choose the peers to query in a large cluster, and start waiting for their replies."""
        heard = self._responsive_peers(now_ms)
        if any(now_ms >= asked_ms + self._patience_ms / 2 for asked_ms in self._awaited.values()):
            self._awaited.clear()
            witnesses = self._connected
        else:
            replicas = {
                placement.node for shard in filter(None, map(self._routing.map.get, shards)) for placement in shard.replicas
            }
            # Each node starts after its own name, which spreads both queries and redirected clients.
            others = sorted(heard - replicas, key=lambda node: (node < self._node, node))
            witnesses = (replicas & self._connected).union(others[:NAMED_MAX])
        self._awaited = dict.fromkeys(witnesses & heard, now_ms) | self._awaited
        return witnesses

    def on_item(self, node: NodeId, item: ReachItem, now_ms: float) -> None:
        """Handle a peer's reachability request or reply."""
        if isinstance(item, ReachReply):
            self._awaited.pop(node, None)
            if not item.led:
                return

        heard = self._responsive_peers(now_ms)
        if isinstance(item, ReachRequest):
            led = []
            for shard in item.shards[:ASKED_MAX]:
                if (found := self._hears(shard, heard)) is not None:
                    term, leader = found
                    self._pacer.wanted.add(leader)  # if its heartbeats are paused, have a recent one for the next query
                    if leader == self._node or self._liveness.heard_ms(leader) >= now_ms - self._patience_ms / 2:
                        led.append((shard, term, leader))
            self._turn.send_now(node, ReachReply(led, len(self._peers) - len(heard)))
            return

        for shard, term, leader in item.led:
            missed = self._missed.get(shard)
            if missed is not None:
                missed.replies[node] = (term, leader, item.unheard, now_ms)
                self._judge(shard, missed, heard, now_ms)

    def _responsive_peers(self, now_ms: float) -> set[NodeId]:
        """Return the peers that have been silent for at most half an election timeout and that acknowledge this node's.

        The short window excludes a dead node by the time that other nodes consider it unreachable.
        """
        liveness = self._liveness
        since_ms = now_ms - self._patience_ms / 2
        return {node for node in self._connected if liveness.expected_ms(node) >= since_ms and liveness.acknowledges(node)}

    def _hears(self, shard: ShardId, heard: set[NodeId]) -> tuple[Term, NodeId] | None:
        """Return the term and leader of a shard, if the leader is this node or one of the peers in `heard`."""
        own = self._liveness.leads(shard)
        found = self._liveness.leader_and_term(shard, heard)
        return (own, self._node) if own is not None and (found is None or own > found[0]) else found

    def _judge(self, shard: ShardId, missed: _RedirectState, heard: set[NodeId], now_ms: float) -> None:
        """Decide whether and where to redirect the shard's clients."""
        replies = {node: reply for node, reply in missed.replies.items() if now_ms - reply[3] <= 1.5 * self._patience_ms}
        missed.replies = replies
        if not replies:
            others = [node for node in self._peers if node not in heard]
            alone = 2 * (len(self._peers) - len(others) + 1) <= len(self._peers) + 1
            missed.failures = self._build_redirects("", [others]) if alone and self._has_waited(missed.since_ms, now_ms) else []
            return
        term, leader = max((term, leader) for term, leader, _, _ in replies.values())
        if leader == self._node:
            return  # stale reply: this node no longer leads the shard
        if leader in self._liveness.reachable(self._connected):
            self._routing.hint(shard, leader)  # the leader is reachable, and was merely unknown here
            missed.failures = []
            return
        heard_ms = max(self._liveness.heard_ms(leader), self._began_ms)
        if not self._has_waited(min(missed.since_ms, heard_ms), now_ms):
            return
        ranks: dict[int, list[NodeId]] = {}
        for node, (reported_term, _, unheard, _) in replies.items():
            if reported_term == term and node != leader:
                ranks.setdefault(unheard, []).append(node)
        # Prefer gateways that reach the most nodes. The leader is last, because it may have other failed links.
        missed.failures = self._build_redirects(leader, [*(ranks[unheard] for unheard in sorted(ranks)), [leader]])

    def _has_waited(self, since_ms: float, now_ms: float) -> bool:
        return now_ms - since_ms >= self._patience_ms

    def _build_redirects(self, leader: str, ranks: list[list[NodeId]]) -> list[Failure]:
        """Build one redirect error for each of the best gateways, to spread clients across them."""
        best = sorted(ranks[0])
        rest = [node for rank in ranks[1:] for node in sorted(rank)]
        where = "cannot reach the leader of this document's shard" if leader else "cannot reach a majority of the cluster"
        if is_router(self._node):  # its clients must not be sent to members
            message = f"router {self._node} {where}: reconnect to another router"
            return [failure_of(LeaderOutOfReach(message, retry_after_ms=RETRY_AFTER_MS, leader=leader, nodes="", gateways=""))]

        failures = []
        for first in range(len(best)):
            names = [*best[first:], *best[:first], *rest][:NAMED_MAX]
            known = map(self._metadata.current.client_address, names)
            error = LeaderOutOfReach(
                f"node {self._node} {where}: reconnect to {' or '.join(names)}",
                retry_after_ms=RETRY_AFTER_MS,
                leader=leader,
                nodes=",".join(names),
                gateways=",".join(filter(None, known)),
            )
            failures.append(failure_of(error))
        return failures
