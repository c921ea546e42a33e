"""Checks that no document expires within its period of a message, a read or a viewer."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

SPACE: Final = "party"
PERIOD_MS: Final = 10_000.0
SKEW_MS: Final = 2_000.0
"""The tolerance for leaders whose clocks differ from the true time."""


class Expiries(Observer):
    """A checker that compares deletions with the last use of each document.

    used_ms: a lower bound for the last use of each document that only expiry may delete, by key.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.used_ms: dict[str, float] = {}

    def turned(self, node: SimulatedNode) -> None:
        now_ms = self.world.now_ms
        for replica in node.core.replicas.values():
            for key, used_ms in list(self.used_ms.items()):
                live = replica.cache.peek_metadata(SPACE, key)
                if live is not None and live.epoch and not live.alive:
                    if now_ms < used_ms + PERIOD_MS - SKEW_MS:
                        raise Violation("endings", f"{live.id} expired {now_ms - used_ms:.0f} ms after its last use")
                    del self.used_ms[key]
                elif (SPACE, key) in replica.fanout.documents:
                    self.used_ms[key] = now_ms
