"""Redirects clients to another gateway when this node does not reach the leader of their shard, and other nodes do.

A network can break between two nodes while all others hear both. The shard then has a leader, and only one gateway's clients
cannot reach it. When a client wants such a shard, this node asks its peers: once for all its clients, and again every half
election timeout until it reaches the leader. An answer counts only if the peer itself has just heard the leader: a dead leader
is as silent to the peers as it is here.

A node that hears no majority of the cluster gets no such answers. It assumes that a leader, if there is one, is among the nodes
that it does not hear.

Invariant: no client is redirected while this node reaches the leader, nor before it has missed the leader for an election
timeout. Nothing is sent while no leader is missed.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from cluster.core.context import CoreContext
from cluster.errors import LeaderOutOfReach
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId, Term
from cluster.session.failures import failure_of
from cluster.session.operations import Failure
from cluster.shard.messages.ready import ReachItem, ReachReply, ReachRequest

NAMED_MAX = 5
"""Gateways that a client is told."""
ASKED_MAX = 4_096
"""Shards that a peer is asked about at a time."""
RETRY_AFTER_MS = 250
"""For clients that know no other gateway, or cannot go there."""
_NEVER = float("inf")


@dataclass(slots=True)
class _Missed:
    """A shard whose leader somebody wanted and this node did not reach since `since_ms`.

    told: by peer, what it reaches, how many nodes it does not hear, and when it said so. failures: what clients are told, each
    beginning with another of the equally good gateways; empty while there is nothing better than to wait.
    """

    since_ms: float
    told: dict[NodeId, tuple[Term, NodeId, int, float]] = field(default_factory=dict)
    failures: list[Failure] = field(default_factory=list)
    turn: int = 0


class UnreachableLeaders:
    """One node's part.

    reached: the shard's leader if this node can send to it and hears it. patience_ms: an election timeout. began_ms: the start
    of the process, before which nobody could be heard.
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
        self._router = context.router
        self._metadata = context.metadata
        self._liveness = context.liveness
        self._turn = context.turn
        self._schedule = context.schedule
        self._reached = reached
        self._patience_ms = patience_ms
        self._began_ms = began_ms
        self._wanted: dict[ShardId, None] = {}
        self._missed: dict[ShardId, _Missed] = {}
        self._due_ms = _NEVER
        self.busy = False  # see `deadline_ms`

    def want(self, shard: ShardId) -> None:
        """Somebody wants a shard whose leader is not known to be reached."""
        if shard not in self._missed:
            self._wanted[shard] = None
            self._schedule.parts_called = True

    def failure(self, shard: ShardId) -> Failure | None:
        """What tells a client of this shard where to go; None while it does better to wait here."""
        missed = self._missed.get(shard) if self._missed else None
        if missed is None or not missed.failures:
            return None
        missed.turn += 1
        return missed.failures[missed.turn % len(missed.failures)]

    @property
    def sends_away(self) -> bool:
        """Whether clients of any documents do better at another gateway. What operators ask of shard 0 does not count."""
        return any(missed.failures for shard, missed in self._missed.items() if shard != SYSTEM_SHARD)

    @property
    def deadline_ms(self) -> float:
        """When `tick` has something to do."""
        return -_NEVER if self._wanted else self._due_ms

    def tick(self, now_ms: float) -> None:
        """Ask about shards that are newly wanted, and again about all that are still missed."""
        if not self._wanted and now_ms < self._due_ms:
            return
        asked = self._wanted
        if now_ms >= self._due_ms:
            for shard in [shard for shard in self._missed if self._reached(shard) is not None]:
                del self._missed[shard]
            heard = self._heard(now_ms)
            for missed_shard, missed in self._missed.items():
                self._judge(missed_shard, missed, heard, now_ms)
            asked = dict.fromkeys(self._missed) | asked
            self._due_ms = _NEVER
        self._wanted = {}
        for shard in asked:
            self._missed.setdefault(shard, _Missed(now_ms))
        if not asked:
            return
        self._due_ms = min(self._due_ms, now_ms + self._patience_ms / 2)
        request = ReachRequest(list(asked)[:ASKED_MAX])
        for node in sorted(self._connected):
            self._turn.send_now(node, request)

    def on_item(self, node: NodeId, item: ReachItem, now_ms: float) -> None:
        """A peer asks, or answers."""
        heard = self._heard(now_ms)
        if isinstance(item, ReachRequest):
            led = [(shard, *found) for shard in item.shards[:ASKED_MAX] if (found := self._hears(shard, heard)) is not None]
            self._turn.send_now(node, ReachReply(led, len(self._peers) - len(heard)))
            return
        for shard, term, leader in item.led:
            missed = self._missed.get(shard)
            if missed is not None:
                missed.told[node] = (term, leader, item.unheard, now_ms)
                self._judge(shard, missed, heard, now_ms)

    def _heard(self, now_ms: float) -> set[NodeId]:
        """The peers that were heard within half an election timeout, and hear this node: a dead one is not among them when
        others begin to miss it."""
        liveness = self._liveness
        since_ms = now_ms - self._patience_ms / 2
        return {node for node in self._connected if liveness.heard_ms(node) >= since_ms and liveness.acknowledges(node)}

    def _hears(self, shard: ShardId, heard: set[NodeId]) -> tuple[Term, NodeId] | None:
        """The leader of a shard, if it is here or among the peers that were just heard."""
        own = self._liveness.leads(shard)
        found = self._liveness.vouched(shard, heard)
        return (own, self._node) if own is not None and (found is None or own > found[0]) else found

    def _judge(self, shard: ShardId, missed: _Missed, heard: set[NodeId], now_ms: float) -> None:
        """Settle what clients of the shard are told."""
        said = {node: told for node, told in missed.told.items() if now_ms - told[3] <= 1.5 * self._patience_ms}
        missed.told = said
        if not said:
            others = [node for node in self._peers if node not in heard]
            alone = 2 * (len(self._peers) - len(others) + 1) <= len(self._peers) + 1
            missed.failures = self._named("", [others]) if alone and self._waited(missed.since_ms, now_ms) else []
            return
        term, leader = max((term, leader) for term, leader, _, _ in said.values())
        if leader == self._node:
            return  # who says so has not heard yet that it is over
        if leader in self._liveness.reachable(self._connected):
            self._router.hint(shard, leader)  # this node only had not heard of it
            missed.failures = []
            return
        heard_ms = max(self._liveness.heard_ms(leader), self._began_ms)
        if not self._waited(min(missed.since_ms, heard_ms), now_ms):
            return
        ranks: dict[int, list[NodeId]] = {}
        for node, (told_term, _, unheard, _) in said.items():
            if told_term == term and node != leader:
                ranks.setdefault(unheard, []).append(node)
        # Who hears everybody serves every document. The leader itself does not hear this node, and perhaps not others.
        missed.failures = self._named(leader, [*(ranks[unheard] for unheard in sorted(ranks)), [leader]])

    def _waited(self, since_ms: float, now_ms: float) -> bool:
        return now_ms - since_ms >= self._patience_ms

    def _named(self, leader: str, ranks: list[list[NodeId]]) -> list[Failure]:
        """One failure for each of the best gateways, so that not all clients go to the same."""
        best, rest = sorted(ranks[0]), [node for rank in ranks[1:] for node in sorted(rank)]
        where = (
            "does not reach the leader of this document's shard; others do" if leader else "hears no majority of the cluster"
        )
        failures = []
        for first in range(len(best)):
            names = [*best[first:], *best[:first], *rest][:NAMED_MAX]
            known = map(self._metadata.current.client_address, names)
            error = LeaderOutOfReach(
                f"node {self._node} {where}: go on at {' or '.join(names)}",
                retry_after_ms=RETRY_AFTER_MS,
                leader=leader,
                nodes=",".join(names),
                gateways=",".join(filter(None, known)),
            )
            failures.append(failure_of(error))
        return failures
