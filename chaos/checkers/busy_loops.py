"""Checks that an idle node waits instead of running one turn after another.

A busy loop is invisible to clients, because each turn still handles its input, but it consumes a whole core on a real machine.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import Checker
from chaos.checkers.polling import TIMER_MS_MIN
from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId
from cluster.shard.model.entries import LogCommand
from cluster.shard.waiting import reads

if TYPE_CHECKING:
    from chaos.checkers.history import Call
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

TURNS_MAX: Final = 1_000
"""The limit on consecutive turns without a wait or a command. At about 300 ms, it also catches loops that end with a fault."""


class BusyLoops(Checker):
    """A checker that fails the run if a node spins: it takes too many turns without waiting or running a command.

    A turn that continues one of the simulator's long pauses does useful work. It counts only if something else also requests
    the next turn.

    Some seeds let a node answer only one read per turn, so that a few clients can keep it saturated with queries. There, a
    query that a client completes counts like a command, but only for the nodes that have a backlog of reads.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.crowd is None  # thousands of viewers may get a turn each
        self._turns: dict[NodeId, int] = {}
        self._resumed: set[NodeId] = set()
        """The nodes that have continued a long pause in their current turn."""

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        self._turns[node.name] = 0

    def answered(self, call: Call) -> None:
        if reads.READS_AT_ONCE == 1 and call.kind is Kind.QUERY and call.ok:
            for node in self.world.running():
                if any(replica.read_server.waiting.answerable(replica.applied) for replica in node.core.replicas.values()):
                    self._turns[node.name] = 0

    def resumed(self, node: SimulatedNode) -> None:
        self._resumed.add(node.name)

    def turned(self, node: SimulatedNode) -> None:
        has_resumed = node.name in self._resumed
        self._resumed.discard(node.name)
        if node.waits:
            self._turns[node.name] = 0
        elif not has_resumed or _causes(node):
            turns = self._turns[node.name] = self._turns.get(node.name, 0) + 1
            if turns > TURNS_MAX:
                causes = ", ".join(_causes(node)) or "paused work or a sync"
                raise Violation("liveness", f"busy loop: {node.name} ran {turns} turns without waiting, because of {causes}")


def _causes(node: SimulatedNode) -> list[str]:
    """The background tasks, shards and timers that request the next turn."""
    core = node.core
    schedule = core._schedule
    due_ms = node.clock_ms + TIMER_MS_MIN
    causes = [type(part).__name__ for part in core.tasks.all if part.busy or part.deadline_ms <= due_ms]
    causes += [f"shard {shard}" for shard in schedule.ready | schedule.to_apply]
    if schedule.busy and not causes:
        causes.append("housekeeping or an election")
    if min(core.network.heartbeats.due_ms, schedule.deadline_ms, core.context.clocks.at_ms(schedule.due_ms)) <= due_ms:
        causes.append("a timer")
    return causes
