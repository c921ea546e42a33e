"""One of the two worlds of a privacy scenario."""

from __future__ import annotations

from chaos.checkers.noninterference import Noninterference, Transcript
from chaos.checkers.observer import Observer
from chaos.determinism.event_loop import SimulatedLoop
from chaos.plans.privacy import Interruption
from chaos.sim.node import SimulatedNode
from chaos.sim.privacy.spaces import SPACES, UPGRADES, compiled
from chaos.sim.scenario import Scenario
from chaos.sim.world import World
from cluster.ids import NodeId
from cluster.node.core.peers.lanes import Lane


class PrivacyWorld(World):
    """One of the two simulated runs that a privacy test compares. It skips the Raft and replica checkers of ordinary seeds.

    variant: which value of each secret it uses, 0 or 1.
    checker: the non-interference checker, shared by the runs of one scenario.
    transcript: everything that the viewer has received.
    loop: the event loop that runs the scripts.
    """

    def __init__(self, scenario: Scenario, variant: int, checker: Noninterference) -> None:
        assert scenario.privacy is not None, "the scenario has episodes"
        self.plan = scenario.privacy
        self.variant = variant
        self.checker = checker
        self.transcript = Transcript()
        self.loop = SimulatedLoop(self)
        for bundle in (*SPACES.values(), *(UPGRADES.values() if self.plan.interruption is Interruption.UPGRADE else ())):
            compiled(bundle)
        super().__init__(scenario)

    def _observers(self) -> tuple[Observer, ...]:
        return self.deletions, self.traces

    def send(self, node: SimulatedNode, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        return self.network.send(node.name, receiver, lane, frame, orderly=True)

    def stepped(self, node: SimulatedNode) -> None:
        """The consensus checker does not run."""
