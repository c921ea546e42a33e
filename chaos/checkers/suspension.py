"""Checks that a leader which knows that the upgrade is finished proposes no handler of code in an earlier format."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from cluster.documents.deploy.bundle import FORMAT
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.shard.model.entries import CommandKind, LogCommand

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

CHECKER: Final = "suspension"
_ALLOWED: Final = frozenset((CommandKind.UPGRADE, CommandKind.FORGET, CommandKind.HEAL))


class Suspension(Observer):
    """The checker of the commands that run on old code."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.restamps
        self._informed: dict[NodeId, dict[ShardId, int]] = {}
        """The end of each log at the time when its node's current process learned that the upgrade is finished."""

    def stopped(self, node: SimulatedNode) -> None:
        self._informed.pop(node.name, None)

    def turned(self, node: SimulatedNode) -> None:
        if node.core.metadata.current.format_min == FORMAT:
            ends = self._informed.setdefault(node.name, {})
            for shard, replica in node.core.replicas.items():
                ends.setdefault(shard, replica.raft.last_index)

    def replica_ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        replica = node.core.replicas[ShardId(shard)]
        informed_at = self._informed.get(node.name, {}).get(replica.id)
        if informed_at is None or index <= informed_at or command.kind in _ALLOWED:
            return
        if replica.proposer.proposals.at(LogIndex(index)) is None:
            return  # another leader has proposed it

        live = replica.cache.peek_metadata(command.space, command.key)
        if live is not None and live.program is not None and 0 < live.program.semantics < FORMAT:
            kind = CommandKind(command.kind).name
            raise Violation(CHECKER, f"{node.name} proposed {kind} for {live.id}, which has format {live.program.semantics}")
