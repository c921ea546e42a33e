"""The events of a run. Checkers and actors override the methods for those that they need, and the world calls only these."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from chaos.checkers.history import Call
from cluster.ids import NodeId
from cluster.session.operations import Delta, Failure
from cluster.shard.model.entries import LogCommand
from cluster.storage.engine import Batch

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


class Observer:
    """A part of one run. By default every method does nothing.

    needed: whether the scenario has what this part is about. Otherwise it hears of no event.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.needed = True

    def begin(self) -> None:
        """The safety phase begins."""

    # -- nodes -------------------------------------------------------------------------------------------------------

    def booted(self, node: SimulatedNode) -> None:
        """A process has started."""

    def wrote(self, node: NodeId, batch: Batch) -> None:
        """A batch will be written next."""

    def entry_committed(self, commands: list[LogCommand]) -> None:
        """An entry is committed. Called once for each entry."""

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        """A replica runs a command next."""

    def applied(self, node: SimulatedNode) -> None:
        """A node has applied committed entries. The results have not left it yet."""

    def turned(self, node: SimulatedNode) -> None:
        """A node has taken a turn."""

    # -- clients -----------------------------------------------------------------------------------------------------

    def asked(self, call: Call) -> None:
        """A client begins a call."""

    def answered(self, call: Call) -> None:
        """A client has got the answer to a call. `history` does not know its position yet."""

    def changed(self, client: str, watch: int, delta: Delta) -> None:
        """A viewer has got a delta."""

    def ended(self, client: str, watch: int, failure: Failure) -> None:
        """A viewer has been told that its watch has ended."""

    # -- the end -----------------------------------------------------------------------------------------------------

    def unfinished(self) -> list[str]:
        """What this has begun, and the run must wait for."""
        return []

    def behind(self) -> list[str]:
        """What has yet to catch up with the documents. Asked only when nothing is unfinished, and replicas are equal."""
        return []

    def finished(self) -> None:
        """The run is over and the cluster has converged."""


def by_event(observers: Sequence[Observer]) -> dict[Callable[..., object], list[Observer]]:
    """For each method of `Observer`: those that are needed and override it, in their order."""
    needed = [each for each in observers if each.needed]
    events = {name: event for name, event in vars(Observer).items() if callable(event)}
    return {event: [each for each in needed if getattr(type(each), name) is not event] for name, event in events.items()}
