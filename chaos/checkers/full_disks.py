"""Checks that a node with a full disk rejects writes but not reads.

A write that reaches a gateway while all disks are full must not be acknowledged until one has free space.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.errors import StorageFull
from cluster.foundation.session.operations import COMMAND_KINDS, Delta, Kind, Operation, Reply
from cluster.ids import NodeId

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


WRITES = COMMAND_KINDS | {Kind.UPLOAD, Kind.ADD}


class FullDisks(Checker):
    """A checker that verifies that writes do not succeed while all disks are full, and that reads are never rejected for lack
    of space.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._full: set[NodeId] = set()
        """The nodes that have taken a turn since their disks filled up."""
        self._changes = 0
        """The number of times that a node has left `_full`."""
        self._sent: dict[tuple[NodeId, int, int], tuple[Kind, int | None]] = {}
        """By node, stream and id: the kind of an operation, and `_changes` if all disks were full."""

    def booted(self, node: SimulatedNode) -> None:
        self._leave(node)
        self._sent = {at: sent for at, sent in self._sent.items() if at[0] != node.name}  # a wiped node reuses stream IDs

    def turned(self, node: SimulatedNode) -> None:
        if node.no_room:
            self._full.add(node.name)
        elif node.name in self._full:
            self._leave(node)

    def _leave(self, node: SimulatedNode) -> None:
        self._full.discard(node.name)
        self._changes += 1

    def submitted(self, node: SimulatedNode, stream: int, operations: list[Operation]) -> None:
        """Record the operations that a gateway submits for a client."""
        since = self._changes if len(self._full) == len(self.world.nodes) else None
        for operation in operations:
            if since is not None or operation.kind not in WRITES:
                self._sent[node.name, stream, operation.id] = (Kind(operation.kind), since)

    def delivered(self, node: SimulatedNode, stream: int, events: list[Reply | Delta]) -> None:
        """Check the responses that a client receives."""
        for event in events:
            kind, since = (
                self._sent.pop((node.name, stream, event.id), (None, None)) if isinstance(event, Reply) else (None, None)
            )
            if kind is None or not isinstance(event, Reply):
                continue
            if kind not in WRITES:
                if event.failure is not None and event.failure.reason == StorageFull.reason:
                    raise Violation("full disks", f"the gateway of {node.name} rejected a {kind.name}: {event.failure.message}")
            elif kind is not Kind.ERASE and event.failure is None and since == self._changes:
                raise Violation("full disks", f"{node.name} accepted a {kind.name} although all disks are full")
