"""Checks that a document is upgraded, or created with engine-run code, only after a quorum has compiled the code.

Compilation can be slow, and the shard would otherwise stall until a majority had finished. Nodes lose their compiled code when
they stop, and the voters may change before an entry is applied, so the checker counts every node that has ever compiled the
code.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.violation import Violation
from chaos.plans.operations import OLD_CODE_SPACE
from cluster.documents.deploy.bundle import code_hash
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.raft.quorum import majority
from cluster.shard.model.code.compilations import Compilations
from cluster.shard.model.entries import CommandKind, LogCommand

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


class CompiledCode(WorkloadChecker):
    """A checker that verifies that a majority of voters has compiled new code before a document uses it.

    bundle: the bundle to track, whose code runs in a WebAssembly engine.
    """

    def __init__(self, world: World, bundle: bytes) -> None:
        super().__init__(world)
        self._code = code_hash(bundle)
        self._processes: list[tuple[NodeId, Compilations]] = []
        """Every process that has run so far."""

    def booted(self, node: SimulatedNode) -> None:
        self._processes.append((node.name, node.core.programs.compilations))

    def replica_ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if command.space == OLD_CODE_SPACE:
            return  # nodes evict code that has left its timeline, possibly before a slow replica runs the upgrade
        if command.kind == CommandKind.UPGRADE or (command.kind == CommandKind.CREATE and command.code_hash == self._code):
            have = {name for name, compilations in self._processes if command.code_hash in compilations.own}
            voters = node.core.replicas[ShardId(shard)].raft.configuration_at(LogIndex(index)).voters
            if voters and len(have) < majority(len(voters)):  # a new replica does not know the voters of early entries
                name = f"{command.space}/{command.key}"
                raise Violation("compiled_code", f"{name} was given new code that only {len(have)} nodes had compiled")
