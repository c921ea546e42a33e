"""Checks that clients with pending requests leave an unresponsive gateway when another gateway is available.

Only clients that sent a request recently are checked, because a client that has waited longer probes less often.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.foundation.session.client_liveness import SHARE

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode

SLACK_MS: Final = 250.0
"""Allowance for frames in flight and for opening a new connection."""
LOOK_MS: Final = 25.0


class GatewayFailoverChecker(Checker):
    """A checker that verifies that a waiting client fails over from an unresponsive gateway in time."""

    def froze(self, node: SimulatedNode) -> None:
        """Start monitoring the clients of a process that was just paused."""
        others = [other for other in self.world.nodes.values() if other is not node]
        self._look(node, node.freezing, self.world.now_ms, dict.fromkeys(others, self.world.now_ms))

    def _look(self, node: SimulatedNode, freezing: int, since_ms: float, served_ms: dict[SimulatedNode, float]) -> None:
        """Check the clients of a paused node, and schedule the next check.

        since_ms: when the node was paused.
        served_ms: for each other node, the time since which it has accepted clients.
        """
        world = self.world
        now_ms, silence_ms = world.now_ms, 2 * SHARE * world.scenario.limits.reply_timeout_ms
        if node.answers or node.freezing != freezing or now_ms > since_ms + 2 * silence_ms + SLACK_MS:
            return
        for other in served_ms:
            if not world.accepts_clients(other):
                served_ms[other] = now_ms
        for client in world.clients:
            if client.stream is None or client.stream.node is not node or not client.machine._in_flight:
                continue
            oldest = client.machine._oldest()
            waits_ms = now_ms - max(since_ms, oldest.sent_ms, min(served_ms.values(), default=now_ms))
            if waits_ms > silence_ms + SLACK_MS and oldest.sent_ms > since_ms - silence_ms and oldest.patience == 1:
                raise Violation(
                    "hanging",
                    f"{client.name} has not failed over from {node.name}, which has been unresponsive since {since_ms:.0f} ms",
                )
        world.after(LOOK_MS, "call", self._look, node, freezing, since_ms, served_ms)
