"""The events of a simulated run. Checkers and actors override the hooks that they need, and the world calls only those."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from chaos.checkers.history import Call
from cluster.foundation.session.operations import Delta, Failure
from cluster.ids import NodeId
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.engine import Batch

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


class Observer:
    """The base class for components that receive the events of a simulated run. Every hook does nothing by default.

    needed: whether the component applies to the scenario. If not, it receives no events.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.needed = True

    def begin(self) -> None:
        """Called when the safety phase begins."""

    # -- nodes -------------------------------------------------------------------------------------------------------

    def booted(self, node: SimulatedNode) -> None:
        """Called when a node's process has started."""

    def stopped(self, node: SimulatedNode) -> None:
        """Called when a node's process has ended."""

    def wrote(self, node: NodeId, batch: Batch) -> None:
        """Called before a batch is written to a node's disk."""

    def entry_committed(self, commands: list[LogCommand]) -> None:
        """Called once for each committed entry."""

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        """Called before a replica or a retired copy runs a command."""

    def replica_ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        """Like `ran`, but only if the node's replica of the shard runs the command, so that the observer can inspect it."""

    def applied(self, node: SimulatedNode) -> None:
        """Called after a node has applied committed entries, before it sends the results."""

    def reading(self, replica: ShardReplica, live: LiveDocument) -> None:
        """Called before a read that may pause. If it does, `applied` finds the document busy, and may never see this state."""

    def resumed(self, node: SimulatedNode) -> None:
        """Called when a node gives a slice to work that the simulator has paused for long. A run has few such pauses."""

    def turned(self, node: SimulatedNode) -> None:
        """Called after each turn of a node."""

    # -- clients -----------------------------------------------------------------------------------------------------

    def asked(self, call: Call) -> None:
        """Called when a client begins a call."""

    def answered(self, call: Call) -> None:
        """Called when a client receives a response, before `history` records its position."""

    def changed(self, client: str, watch: int, delta: Delta) -> None:
        """Called when a viewer receives a delta."""

    def ended(self, client: str, watch: int, failure: Failure) -> None:
        """Called when a viewer learns that its watch has ended."""

    # -- the end -----------------------------------------------------------------------------------------------------

    def unfinished(self) -> list[str]:
        """Describe the work that this component has started and that the run must wait for."""
        return []

    def behind(self) -> list[str]:
        """Describe what still lags behind the documents. Called only when nothing is unfinished and the replicas are equal."""
        return []

    def finished(self) -> None:
        """Called at the end of the run, after the cluster has converged."""


def by_event(observers: Sequence[Observer]) -> dict[Callable[..., object], list[Observer]]:
    """For each `Observer` hook: the needed observers that override it, in their original order."""
    needed = [each for each in observers if each.needed]
    events = {name: event for name, event in vars(Observer).items() if callable(event)}
    return {event: [each for each in needed if getattr(type(each), name) is not event] for name, event in events.items()}
