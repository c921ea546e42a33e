"""Checks read-your-writes for watches: a viewer sees its own change before the response, or together with it.

The check runs where the gateway's node delivers events, which stay in order from there to the client. A watch may lag during a
leader change or under backpressure; seeds in which every viewer is under backpressure are skipped.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import Checker
from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.ids import NodeId, ShardId

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


CREDIT_BYTES_MIN: Final = 64 * 1024
"""The flow-control credit at which a watch is not under backpressure."""


class ReadYourWritesChecker(Checker):
    """A checker that verifies that a client's watch reflects its own write no later than the write's acknowledgement."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._sent: dict[tuple[NodeId, int, int], Name] = {}
        """By node, stream and operation ID: the target document of each pending message."""

    def booted(self, node: SimulatedNode) -> None:
        """Drop the node's pending messages, because a wiped node reuses stream IDs."""
        self._sent = {at: name for at, name in self._sent.items() if at[0] != node.name}

    def submitted(self, node: SimulatedNode, stream: int, operations: list[Operation]) -> None:
        """Record the messages that a gateway submits for a client."""
        if self.world.scenario.limits.watch_credit_bytes < CREDIT_BYTES_MIN:
            return
        for operation in operations:
            if operation.kind == Kind.SEND:
                self._sent[(node.name, stream, operation.id)] = (operation.space, operation.key)

    def delivered(self, node: SimulatedNode, stream: int, events: list[Reply | Delta]) -> None:
        """Check the acknowledgements that a client receives."""
        for event in events:
            name = self._sent.pop((node.name, stream, event.id), None) if isinstance(event, Reply) else None
            if isinstance(event, Reply) and name is not None and event.failure is None:
                self._check(node, stream, name, event)

    def _check(self, node: SimulatedNode, stream: int, name: Name, reply: Reply) -> None:
        open_here = node.core.clients.streams._streams.get(stream)
        for watch in open_here.watches.values() if open_here is not None else ():
            if (
                (watch.operation.space, watch.operation.key) != name
                or watch.opening
                or [watch.node] != self._leaders(watch.shard)
            ):
                continue
            if (watch.epoch, watch.index) < (reply.epoch, reply.index):
                at = f"{(reply.epoch, reply.index)} while its watch is at {(watch.epoch, watch.index)}"
                raise Violation(
                    "own writes", f"read-your-writes: a client of {node.name} received a response for {'/'.join(name)} at {at}"
                )

    def _leaders(self, shard: ShardId) -> list[NodeId]:
        """The nodes that consider themselves the leader of a shard."""
        held = [(node.name, node.core.replicas.get(shard)) for node in self.world.nodes.values() if node.up]
        return [name for name, replica in held if replica is not None and replica.leads]
