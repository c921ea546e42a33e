"""Counts the steps of the safety phase, and fires the triggers that wait for them."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from chaos.checkers.history import Name
from chaos.checkers.observer import Observer
from chaos.plans.aimed import Trigger
from chaos.sim.aimed import steps
from chaos.sim.aimed.actions import Firing
from chaos.sim.aimed.steps import Step
from chaos.sim.clients import UnaryCall
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import NodeId, ShardId
from cluster.shard.model.entries import LogCommand
from cluster.shard.storage.engine import Batch

if TYPE_CHECKING:
    from chaos.sim.aimed.world import AimedWorld
    from chaos.sim.node import SimulatedNode


class Triggers(Observer):
    """The triggers of one run, and the reads that they have started."""

    world: AimedWorld

    def __init__(self, world: AimedWorld) -> None:
        super().__init__(world)
        self._by_step: dict[str, list[Trigger]] = {}
        for trigger in world.plan.triggers:
            self._by_step.setdefault(trigger.step, []).append(trigger)
        self._seen: Counter[str] = Counter()
        self._seen_ms: dict[str, float] = {}
        self._ends_ms = 0.0
        self._reading: list[Name] = []

    def begin(self) -> None:
        self._ends_ms = self.world.safety_ms(self.world.plan.lasts_ms)

    def wrote(self, node: NodeId, batch: Batch) -> None:
        for step in steps.of_batch(node, batch) if self.world.now_ms < self._ends_ms else ():
            self.observe(step)

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        self.observe(steps.of_command("applied", node.name, ShardId(shard), command))

    def observe(self, step: Step) -> float:
        """Fire the triggers of a step, and return how long to delay it. Occurrences in one turn count once."""
        world = self.world
        if step.name not in self._by_step or world.now_ms >= self._ends_ms or self._seen_ms.get(step.name) == world.now_ms:
            return 0.0
        earlier = self._seen[step.name]
        self._seen[step.name] += 1
        self._seen_ms[step.name] = world.now_ms
        for trigger in self._by_step[step.name]:
            if 0 <= earlier - trigger.skips < trigger.times and world.now_ms + trigger.delay_ms < self._ends_ms:
                world.marks.update((trigger.mark, trigger.action.mark))
                world.note("trigger", step.node, str(trigger))
                Firing(world, trigger, step).start()
        return step.held_ms or 0.0

    def read(self, name: Name) -> None:
        """Read a document. The run waits for a response, which may be an error."""
        world = self.world
        self._reading.append(name)
        operation = Operation(0, Kind.READ, *name, world.clients[0].principal)
        UnaryCall(world, world.streams.named("aimed/reads"), operation, lambda reply: self._reading.remove(name)).start()

    def unfinished(self) -> list[str]:
        return [f"a read of {'/'.join(name)} is pending" for name in self._reading]
