"""Checks that pacing never withholds heartbeats from a peer whose failure this node must detect promptly."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import NodeId

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


class HeartbeatRates(Checker):
    """A checker that verifies that a pause ends within a round once a peer shares a Raft group or serves a watch."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._rounds: dict[NodeId, tuple[float, set[NodeId]]] = {}
        """The time of each node's latest full round, and the needed peers that were paused after that turn."""

    def turned(self, node: SimulatedNode) -> None:
        core = node.core
        if not core.context.pacer.enabled:
            return
        round_ms = core.liveness.full_round_ms
        before_ms, before = self._rounds.get(node.name, (None, set()))
        if round_ms == before_ms:
            return
        needed = {name for replica in core.replicas.values() for _, name in replica.members._places}
        needed |= {
            watch.node for watches in core.clients.streams._by_shard.values() for watch in watches.values() if watch.node
        }
        paused = {
            peer for peer in needed.intersection(core.peers) - core.context.barred if core.liveness.pauses(peer, round_ms)
        }
        if late := paused & before:
            raise Violation("heartbeat rates", f"{node.name} depends on {min(late)}, but pauses its heartbeats to it")
        self._rounds[node.name] = round_ms, paused
