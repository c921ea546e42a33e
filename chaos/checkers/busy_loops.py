"""Checks that an idle node waits instead of running one turn after another.

A busy loop is invisible to clients, because each turn still handles its input, but it consumes a whole core on a real machine.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import NodeId
from cluster.shard.model.entries import LogCommand

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

TURNS_MAX: Final = 1_000
"""The limit on consecutive turns without a wait or a command. At about 300 ms, it also catches loops that end with a fault."""


class BusyLoops(Checker):
    """A checker that fails the run if a node spins: it takes too many turns without waiting or running a command."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.crowd is None  # thousands of viewers may get a turn each
        self._turns: dict[NodeId, int] = {}

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        self._turns[node.name] = 0

    def turned(self, node: SimulatedNode) -> None:
        turns = self._turns[node.name] = 0 if node.waits else self._turns.get(node.name, 0) + 1
        if turns > TURNS_MAX:
            raise Violation(
                "liveness", f"busy loop: {node.name} ran {turns} turns without waiting, because of {', '.join(_causes(node))}"
            )


def _causes(node: SimulatedNode) -> list[str]:
    """The background tasks and shards that request the next turn."""
    core = node.core
    parts = [type(part).__name__ for part in core.tasks.all if part.busy or part.deadline_ms <= node.clock_ms]
    shards = [f"shard {shard}" for shard in core._schedule.ready | core._schedule.to_apply]
    return [*parts, *shards] or ["a timer"]
