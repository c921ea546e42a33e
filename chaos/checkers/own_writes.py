"""Own writes: who watches a document sees what they have changed in it before the answer, or together with it.

Looked at where the gateway's node delivers: on their way to the client, events stay in order. A watch may be late while its
leader changes. So may viewers who cannot take more; seeds in which that happens to everybody are left out.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import Checker
from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from cluster.ids import NodeId, ShardId
from cluster.session.operations import Delta, Kind, Operation, Reply

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


CREDIT_BYTES_MIN: Final = 64 * 1024
"""With so much credit for a watch, clients take what comes."""


class OwnWrites(Checker):
    """See the module."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._sent: dict[tuple[NodeId, int, int], Name] = {}
        """By node, stream and id: the documents of messages that are not answered yet."""

    def booted(self, node: SimulatedNode) -> None:
        """A wiped node numbers its streams anew."""
        self._sent = {at: name for at, name in self._sent.items() if at[0] != node.name}

    def submitted(self, node: SimulatedNode, stream: int, operations: list[Operation]) -> None:
        """A gateway passes on what a client sent."""
        if self.world.scenario.limits.watch_credit_bytes < CREDIT_BYTES_MIN:
            return
        for operation in operations:
            if operation.kind == Kind.SEND:
                self._sent[(node.name, stream, operation.id)] = (operation.space, operation.key)

    def delivered(self, node: SimulatedNode, stream: int, events: list[Reply | Delta]) -> None:
        """A client gets these events, in this order."""
        for event in events:
            name = self._sent.pop((node.name, stream, event.id), None) if isinstance(event, Reply) else None
            if isinstance(event, Reply) and name is not None and event.failure is None:
                self._check(node, stream, name, event)

    def _check(self, node: SimulatedNode, stream: int, name: Name, reply: Reply) -> None:
        open_here = node.core.streams._streams.get(stream)
        for watch in open_here.watches.values() if open_here is not None else ():
            if (
                (watch.operation.space, watch.operation.key) != name
                or watch.opening
                or [watch.node] != self._leaders(watch.shard)
            ):
                continue
            if (watch.epoch, watch.index) < (reply.epoch, reply.index):
                at = f"{(reply.epoch, reply.index)} while its watch is at {(watch.epoch, watch.index)}"
                raise Violation("own writes", f"a client of {node.name} is answered at {at} of {'/'.join(name)}")

    def _leaders(self, shard: ShardId) -> list[NodeId]:
        """The nodes that believe that they lead a shard."""
        held = [(node.name, node.core.replicas.get(shard)) for node in self.world.nodes.values() if node.up]
        return [name for name, replica in held if replica is not None and replica.leads]
