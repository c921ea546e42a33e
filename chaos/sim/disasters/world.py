"""The simulated world of a disaster run, and its nodes."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import replace

from chaos.checkers.disasters.archives import Archives
from chaos.checkers.disasters.growth import ArchiveGrowthChecker
from chaos.checkers.disasters.journals import Journals
from chaos.checkers.disasters.owners import RangeOwnershipChecker
from chaos.checkers.disasters.safety_copies import SafetyCopyChecker
from chaos.checkers.disasters.targets import PointInTimeChecker
from chaos.checkers.observer import Observer
from chaos.determinism.event_loop import SimulatedLoop
from chaos.plans.faults import Crash
from chaos.plans.journal import halting_number
from chaos.sim.disasters.machines import Machines, Stores
from chaos.sim.disasters.operator import Interrupted
from chaos.sim.node import Killed, SimulatedNode
from chaos.sim.scenario import Scenario
from chaos.sim.world import World
from cluster.documents.meter import METER
from cluster.documents.runaways import Runaway
from cluster.errors import ApplyHalted, ClusterError
from cluster.gossip.config import GossipConfig
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ShardId
from cluster.node.core.assembly import CoreDependencies
from cluster.node.core.peers.lanes import Lane
from cluster.node.watchdogs.poison import ENDINGS_TO_SUSPECT
from cluster.shard.faults.parking import RETRY_PATIENCE
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.failures import HandlerFailure

RESTART_MS = 100.0
"""How long a service manager takes to restart a process that a command killed."""
GUARD_MS = 40.0
"""The time limit after which a command is interrupted. It is short, like the election timeout of these runs."""


class PlannedError(Exception):
    """An injected exception that represents a bug in Moot. Any other unexpected exception on a node fails the run."""


class HaltingNode(SimulatedNode):
    """A simulated node on which selected commands crash the process, halt the replica, raise, or exceed their time limit."""

    world: DisasterWorld

    def boot(self) -> None:
        super().boot()
        if self.up:
            self.core.context.containment.reporter = self

    def report_halt(self, shard: ShardId, cause: str, error: Exception | None) -> None:
        """See `cluster.node.core.containment.Reporter`. An unplanned exception fails the run."""
        if isinstance(error, PlannedError):
            self.world.note("contained", self.name, f"shard {shard}")
        elif error is not None:
            raise error

    def connection_failed(self, peer: NodeId | None, error: Exception) -> None:
        """See `cluster.node.core.containment.Reporter`. No such exception is planned."""
        raise error

    def dependencies(self) -> CoreDependencies:
        return replace(super().dependencies(), cluster_id=self.world.machines.cluster_of(self.name))

    def note(self, shard: int, index: int, offset: int, command: LogCommand) -> None:
        world = self.world
        world.ran(self, shard, index, offset, command)
        self._applying_ms += world.command_ms
        self._working_ms += world.command_ms
        if (needs := world.runaways.get(halting_number(command))) is not None:
            world.runaways_run.add((self.name, halting_number(command)))
            self._run_away(needs.get(self.name, math.inf))
        if (self.name, halting_number(command)) in world.raising:
            world.raising.remove((self.name, halting_number(command)))
            raise PlannedError
        if shard == SYSTEM_SHARD and index > world.system_halts.get(self.name, index):
            raise ApplyHalted("the node is out of memory (asked for by the simulation)")
        halt = world.halts.get(halting_number(command))
        if halt is None or (halt.nodes is not None and self.name not in halt.nodes):
            return
        if not halt.crashes:
            raise ApplyHalted("the node is out of memory (asked for by the simulation)")
        world.endings[self.name][shard, index, offset] += 1
        self.armed = Crash(0.0, 0.0, self.name, "a command", keep=1.0, host_down=False)
        world.after(RESTART_MS, "restart", self)
        raise Killed

    def _run_away(self, needs: float) -> None:
        """Simulate the time limit for a command that runs for `needs` times that limit on this node."""
        took_ms = GUARD_MS * min(needs, METER.patience or RETRY_PATIENCE)
        self._applying_ms += took_ms
        self._working_ms += took_ms
        if 0 < METER.patience < needs:
            self.world.marks["commands_interrupted"] += 1
            raise Runaway("time", "journal.py:1")

    def _handler_failed(self, failure: HandlerFailure) -> None:
        if failure.channel == "halt":
            self.world.marks["commands_aborted"] += 1
        elif not failure.traceback.startswith("NotDelivered: "):  # after data loss, a message's outcome may be unknown
            super()._handler_failed(failure)

    def suspected_offset(self, shard: int, index: int) -> int | None:
        endings = self.world.endings[self.name]
        return next((at[2] for at, count in endings.items() if at[:2] == (shard, index) and count >= ENDINGS_TO_SUSPECT), None)


class Halt:
    """The fault injected for one command: it halts replicas or crashes their processes.

    nodes: the affected nodes, or None for all.
    """

    def __init__(self, nodes: frozenset[NodeId] | None, *, crashes: bool) -> None:
        self.nodes = nodes
        self.crashes = crashes


class DisasterWorld(World):
    """The simulated world of a disaster run. It omits the checkers that assume that a majority always survives.

    halts: the fault to inject for each command number.
    system_halts: for each node, the index after which any command halts its replica of the system shard.
    endings: for each node, how often each command has killed its process.
    runaways: for each command number, the running time on each node as a multiple of the time limit. On unlisted nodes the
    command never finishes.
    raising: the (node, command number) pairs at which an exception is raised once.
    runaways_run: the (node, command number) pairs of the runaway commands that have started.
    command_ms: the time that every command takes.
    loop: the event loop for the clients, the operator and the disasters.
    """

    node_type = HaltingNode

    def __init__(self, scenario: Scenario) -> None:
        assert scenario.disasters is not None, "the scenario has disasters"
        self.plan = scenario.disasters
        if self.plan.steps:  # a recovery waits until gossip has declared the lost nodes dead
            self.gossip_config = GossipConfig(suspicion_multiplier=1, suspicion_multiplier_max=1)
        self.halts: dict[int, Halt] = {}
        self.system_halts: dict[NodeId, LogIndex] = {}
        self.runaways: dict[int, dict[NodeId, float]] = {}
        self.runaways_run: set[tuple[NodeId, int]] = set()
        self.raising: set[tuple[NodeId, int]] = set()
        self.command_ms = 0.0
        self.loop = SimulatedLoop(self)
        self.loop.handled = (ClusterError, Interrupted)
        super().__init__(scenario)
        self.endings: dict[NodeId, Counter[tuple[int, int, int]]] = {name: Counter() for name in self.names}
        self.archiving = self.stores = Stores(self)

    @property
    def freezes_documents(self) -> bool:
        """Whether a document may be frozen, because commands were isolated or aborted."""
        return bool(self.halts or self.runaways)

    def _observers(self) -> tuple[Observer, ...]:
        self.machines = Machines(self)
        self.journals = Journals(self)
        self.owners = RangeOwnershipChecker(self)
        self.archives = Archives(self)
        self.growth = ArchiveGrowthChecker(self)
        self.targets = PointInTimeChecker(self)
        self.safety_copies = SafetyCopyChecker(self)
        return self.machines, self.journals, self.owners, self.deletions, self.traces

    def send(self, node: SimulatedNode, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        # A replica that was reopened under a new ID acknowledges archived entries to its old ID. The real transport drops that.
        return receiver != node.name and self.network.send(node.name, receiver, lane, frame, orderly=True)

    def stepped(self, node: SimulatedNode) -> None:
        """Skip the consensus checker, because a recovery discards committed entries."""

    def archived(self, name: str, body: bytes) -> None:
        if not self.plan.steps:  # `check_restores` checks the same invariant with half as many plans
            self.growth.archived(name, body)
        self.targets.archived(name)
