"""Watches whether data reaches each peer and router, replaces connections that have failed, and reports blocked links.

Heartbeats prove only that small messages pass on one connection. They therefore carry receipts for all connections
(`cluster.node.core.peers.receipts`). A link is blocked if either end finds that its data does not arrive. `NodeLiveness` then
treats the peer as unreachable, so a leader without a quorum steps down, and gateways redirect their clients.

A member forgets a router when it redials, and with it that a connection has stalled. It therefore tests every new link to a
router, and keeps a blocked one for as long as it would between redials.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from hashlib import shake_128
from typing import Final

from msgspec.structs import replace

from cluster.ids import NodeId, is_router
from cluster.node.core.config import CoreConfig
from cluster.node.core.context import CoreContext
from cluster.node.core.peers.delivery import PADDING_BYTES, Delivery
from cluster.node.core.peers.liveness import Heartbeat
from cluster.node.core.peers.receipts import Connections, Receipt
from cluster.node.core.peers.redials import Redials, Remedy
from cluster.node.core.peers.send_queues import SendQueues
from cluster.shard.messages.ready import PaddingItem

WAIT_ROUND_TRIPS: Final = 4
"""A connection may go without progress for an election timeout and this many round trips, in which TCP can retransmit."""
REMEMBERED_TIMEOUTS: Final = 30
"""The number of election timeouts after which the trouble with a peer is forgotten, if it has ended or the peer is gone."""
PADDING: Final = PaddingItem(shake_128().digest(PADDING_BYTES))
"""The data that tests a path. Compression cannot shrink it."""


@dataclass(slots=True)
class _Link:
    """Both directions between this node and one process of a peer.

    blocked_inward: whether the peer reports that its data does not reach this node.
    """

    generation: int
    outward: Delivery
    blocked_inward: bool = False


@dataclass(slots=True)
class _Trouble:
    """The repair of the connections to one peer.

    seen_ms: when they were last in doubt.
    """

    redials: Redials
    seen_ms: float


class Paths:
    """The monitor of this node's links. It runs with the heartbeat rounds, and has no timer.

    queues: the flow control, which only real connections need.
    on_blocked: called when a link becomes blocked, to abandon what is in flight on it.
    connections: the transport. The driver sets it, unless its network cannot fail in this way.
    """

    def __init__(
        self,
        context: CoreContext,
        config: CoreConfig,
        queues: SendQueues,
        on_blocked: Callable[[NodeId, float], None],
    ) -> None:
        self._context = context
        self._liveness = context.liveness
        self._config = config
        self._queues = queues
        self._on_blocked = on_blocked
        self.connections: Connections | None = None
        self._links: dict[NodeId, _Link] = {}
        self._troubles: dict[NodeId, _Trouble] = {}
        self._due_ms = -math.inf

    def on_round(self, beats: list[tuple[NodeId, Heartbeat]], now_ms: float) -> list[tuple[NodeId, Heartbeat]]:
        """Repair failing connections, and return the round's heartbeats with receipts. Additional rounds for reads get none."""
        connections = self.connections
        if connections is None or now_ms < self._due_ms:
            return beats
        self._due_ms = now_ms + self._config.heartbeat_ms / 2

        self._queues.on_round(self._context.metadata.current.protocol)
        for node in self._liveness.silent | self._liveness.deaf:
            if self._context.is_connected(node):
                self._note_trouble(node, now_ms)
        for node in sorted(self._troubles):
            self._repair(connections, node, now_ms)
        return [(node, replace(beat, receipt=self._receipt_for(connections, node))) for node, beat in beats]

    def _receipt_for(self, connections: Connections, node: NodeId) -> Receipt:
        link = self._links.get(node)
        verdict = None if link is None else link.outward.verdict
        return Receipt(connections.count_received(node), verdict)

    def on_heartbeat(self, node: NodeId, beat: Heartbeat, now_ms: float) -> None:
        """Handle a heartbeat of a peer's current process."""
        link = self._links.get(node)
        if link is None or link.generation != beat.generation:
            link = _Link(beat.generation, Delivery(suspect=is_router(node)))
            self._links[node] = link
            self._liveness.set_blocked(node, False)
        if beat.receipt is None or self.connections is None:
            return

        wait_ms = self._config.election_timeout_ms + WAIT_ROUND_TRIPS * self._liveness.round_trip_ms(node)
        outward = link.outward
        outward.on_receipt(self.connections.count_sent(node), beat.receipt.received, wait_ms, now_ms)
        if beat.receipt.blocked is not None:
            link.blocked_inward = beat.receipt.blocked

        blocked = outward.blocked or link.blocked_inward
        if outward.stalled_ms or outward.suspect or blocked:
            self._context.pacer.wanted.add(node)  # paused heartbeats would carry too few receipts
        if outward.suspect or blocked:
            self._note_trouble(node, now_ms)
        if outward.needs_padding:
            self._context.turn.send_bulk(node, PADDING)
        if self._liveness.set_blocked(node, blocked) and blocked:
            self._on_blocked(node, now_ms)
            if is_router(node):
                self._troubles[node].redials.postpone(now_ms)

    def forget(self, router: NodeId) -> None:
        """Drop the state of a router."""
        self._links.pop(router, None)
        self._troubles.pop(router, None)

    def list_blocked(self) -> list[tuple[NodeId, NodeId]]:
        """Return the sender and the receiver of each blocked path to or from a peer that is running."""
        own = self._context.node
        paths = []
        for node in sorted(self._liveness.blocked):
            if self._context.now_ms - self._liveness.heard_ms(node) > self._config.election_timeout_ms:
                continue
            link = self._links[node]
            if link.outward.blocked:
                paths.append((own, node))
            if link.blocked_inward:
                paths.append((node, own))
        return paths

    def _note_trouble(self, node: NodeId, now_ms: float) -> None:
        trouble = self._troubles.get(node)
        if trouble is None:
            self._troubles[node] = _Trouble(Redials(self._config.election_timeout_ms), now_ms)
        else:
            trouble.seen_ms = now_ms

    def _repair(self, connections: Connections, node: NodeId, now_ms: float) -> None:
        trouble = self._troubles[node]
        if now_ms - trouble.seen_ms > REMEMBERED_TIMEOUTS * self._config.election_timeout_ms:
            del self._troubles[node]
            if not self._context.is_connected(node):
                self._links.pop(node, None)
                self._liveness.set_blocked(node, False)
            return

        link = self._links.get(node)
        stalled = link is not None and link.outward.stalled
        unheard = node in self._liveness.silent or node in self._liveness.deaf
        remedy = trouble.redials.step(
            failing=(stalled or unheard) and self._context.is_connected(node),
            answered=connections.has_answered(node),
            round_trip_ms=self._liveness.round_trip_ms(node),
            now_ms=now_ms,
        )
        if remedy is Remedy.PROBE:
            connections.probe(node)
        elif remedy is Remedy.REDIAL:
            connections.redial(node)
