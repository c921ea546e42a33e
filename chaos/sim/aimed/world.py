"""The world of an aimed run, whose nodes and archive report each step just before they take it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from chaos.checkers.completion import Completion
from chaos.checkers.equal_histories import EqualHistories
from chaos.checkers.observer import Observer
from chaos.checkers.polling import Polling
from chaos.sim.aimed import steps
from chaos.sim.aimed.lost_nodes import LostNodes
from chaos.sim.aimed.steps import Step
from chaos.sim.aimed.triggers import Triggers
from chaos.sim.bounds import Bound
from chaos.sim.node import SimulatedNode
from chaos.sim.scenario import Scenario
from chaos.sim.store import SimulatedArchiveIo
from chaos.sim.world import World
from cluster.foundation.session.operations import Operation
from cluster.ids import NodeId, ShardId, Term
from cluster.node.archive.object_store import ObjectStore
from cluster.node.core.peers.lanes import Lane
from cluster.shard.archive.objects import Download

RARE_SCANS: Final = Bound("node.core.archiving.packing", "LOOKS", 1)
"""Documents become cold so quickly that the usual number of scans would count as polling."""


class _Node(SimulatedNode):
    """A node that reports its inputs."""

    world: AimedWorld

    def on_frame(self, sender: NodeId, lane: Lane, frame: bytes) -> None:
        for step in steps.of_frame("received", self.name, sender, lane, frame):
            self.world.triggers.observe(step)
            if step.name == "received_forward":
                self.world.polling.requested(self)
        super().on_frame(sender, lane, frame)

    def submit(self, stream: int, operations: list[Operation], grants: list[tuple[int, int]]) -> None:
        for operation in operations:
            self.world.triggers.observe(steps.of_operation(self.name, operation))
        self.world.polling.requested(self)
        super().submit(stream, operations, grants)

    def on_analysed(self, code_hash: bytes, bundle: bytes) -> None:
        held_ms = self.world.triggers.observe(Step("compiled", self.name, held_ms=0.0))
        self.world.after(held_ms, "call", self._deliver_analysis, self.lives, code_hash, bundle)

    def _deliver_analysis(self, life: int, code_hash: bytes, bundle: bytes) -> None:
        if life == self.lives:
            super().on_analysed(code_hash, bundle)

    def on_timer(self, life: int, timer: int) -> None:
        if life == self.lives and timer == self._timer:
            self.world.polling.woke(self)
        super().on_timer(life, timer)


class _Archiving(SimulatedArchiveIo):
    """Archive I/O that reports its requests."""

    _world: AimedWorld

    def _create(self, node: SimulatedNode, life: int, store: ObjectStore, name: str, body: bytes) -> None:
        self._world.polling.requested(node)
        held_ms = self._world.triggers.observe(steps.of_request("uploaded", node.name, name))
        self._world.after(held_ms, "call", super()._create, node, life, store, name, body)

    def _read(self, node: SimulatedNode, life: int, store: ObjectStore, download: Download) -> None:
        self._world.polling.requested(node)
        held_ms = self._world.triggers.observe(steps.of_request("downloaded", node.name, download.name))
        self._world.after(held_ms, "call", super()._read, node, life, store, download)


class AimedWorld(World):
    """A world with triggers, and with checkers for mechanisms that never finish or that poll."""

    node_type = _Node

    def __init__(self, scenario: Scenario) -> None:
        assert scenario.aimed is not None
        self.plan = scenario.aimed
        self.triggers = Triggers(self)
        self.polling = Polling(self)
        self._paused: list[Callable[[], None]] = []
        super().__init__(scenario)
        self.archiving = _Archiving(self)
        self._handlers["timer"] = _Node.on_timer

    def _observers(self) -> tuple[Observer, ...]:
        self.late_deployment.needed = "deployment" in self.plan.mechanisms
        return (*super()._observers(), self.triggers, self.polling, LostNodes(self), Completion(self), EqualHistories(self))

    def send(self, node: SimulatedNode, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        sent = list(steps.of_frame("sent", node.name, receiver, lane, frame))
        for step in sent:
            if held_ms := self.triggers.observe(step):
                arrives_ms = self.network.links[node.name, receiver].arrives_ms
                arrives_ms[lane] = max(arrives_ms[lane], self.now_ms + held_ms)  # later frames of the lane wait behind it
        accepted = super().send(node, receiver, lane, frame)
        if accepted and sent:
            self.polling.sent(node, receiver, lane, frame, sent[0].name)
        return accepted

    def elected(self, node: SimulatedNode, shard: ShardId, term: Term) -> None:
        super().elected(node, shard, term)
        self.triggers.observe(Step("elected", node.name, shard))

    def pause_task(self, pause_ms: float, then: Callable[[], None]) -> None:
        def resume() -> None:
            if resume in self._paused:
                self._paused.remove(resume)
                then()

        self._paused.append(resume)
        super().pause_task(pause_ms, resume)

    def resume_tasks(self) -> None:
        """End all pauses of `pause_task`."""
        for resume in list(self._paused):
            resume()
