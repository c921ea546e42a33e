"""The simulated operator's decisions about retired copies, and the final phase in which all of them must go."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from cluster.errors import InvalidRequest
from cluster.ids import NodeId, ReplicaId, ShardId
from cluster.node.core.node_core import NodeCore
from cluster.node.core.replicas import custody
from cluster.shard.messages.copies import Label
from cluster.shard.recovery.surveys import NO_GAP
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld
    from chaos.sim.node import SimulatedNode

LOOK_S = 0.5
SETTLE_MS = 15_000.0
"""How long a healthy cluster may take to copy the history of its retired copies, and to destroy those that it covers."""
EXTENSION_MS = 10_000
"""The healthy time for which the operator keeps a copy."""


class RetiredCopies:
    """The operator's commands for the retired copies of all nodes."""

    def __init__(self, world: DisasterWorld) -> None:
        self._world = world

    async def give_up(self, source: random.Random) -> None:
        """Give up the copies of one shard on one node."""
        if copies := self._copies:
            self.give_up_on(*source.choice(copies))

    async def keep(self, source: random.Random) -> None:
        """Postpone the expiry of the copies of one shard on one node."""

        def keep(core: NodeCore, now_ms: float) -> None:
            with suppress(InvalidRequest):
                core.replica_set.custody.keep(shard, EXTENSION_MS)
                self._world.deletions.excuses.kept(node.name, _labels(core, shard), EXTENSION_MS)
                self._world.marks["retired_copies_kept"] += 1

        if copies := self._copies:
            node, shard = source.choice(copies)
            node.ask(keep)
            await asyncio.sleep(LOOK_S)

    async def settle(self) -> None:
        """Wait until no copy remains in a repaired cluster, in which a move may still retire another replica."""
        while self._copies:
            await self._settle_current()

    async def _settle_current(self) -> None:
        """Wait until the present copies are gone. The operator gives up those that would expire too late."""
        world, expires = self._world, custody.KEPT_MS < SETTLE_MS
        if expires:
            await self.keep(world.streams.named("custody/keep"))
        ends_ms = world.now_ms + SETTLE_MS + (EXTENSION_MS if expires else 0)
        while world.now_ms < ends_ms and (self._untransferred() or (self._copies if expires else self._awaiting_witnesses)):  # noqa: ASYNC110
            await asyncio.sleep(LOOK_S)
        if gap := self._untransferred():
            raise Violation("copies", gap)
        overdue = self._retired_replicas
        for node, shard in () if expires else self._copies:
            self.give_up_on(node, shard)
        await asyncio.sleep(LOOK_S)
        for name, shard, _ in sorted(overdue & self._retired_replicas):
            raise Violation("copies", f"{name} still has a retired copy of shard {shard} in a healthy cluster")

    def give_up_on(self, node: SimulatedNode, shard: ShardId) -> None:
        """Give up a node's copies of a shard, if it has any."""

        def give_up(core: NodeCore, now_ms: float) -> None:
            self._world.note("operator", "gives up", f"the retired copies of shard {shard} on {node.name}")
            self._world.deletions.excuses.given_up(node.name, _labels(core, shard))
            self._world.marks["retired_copies_given_up"] += 1
            with suppress(InvalidRequest):
                core.replica_set.custody.give_up(shard)

        node.ask(give_up)

    def _untransferred(self) -> str:
        """Describe a gap in a replica's history that a retired copy could fill, if there is one."""
        for node, shard in self._copies:
            for label in _labels(node.core, shard):
                for replica in [each for other in self._nodes for each in other.core.replicas.values()]:
                    if _fills_gap(label, replica):
                        return f"{replica.node} is missing history of shard {replica.id} that {node.name} has in a retired copy"
        return ""

    @property
    def _nodes(self) -> list[SimulatedNode]:
        return [node for node in self._world.machines.existing if node.up]

    @property
    def _copies(self) -> list[tuple[SimulatedNode, ShardId]]:
        return [(node, each.record.shard.shard) for node in self._nodes for each in node.core.replica_set.custody.copies()]

    @property
    def _retired_replicas(self) -> set[tuple[NodeId, ShardId, ReplicaId]]:
        records = [(node.name, each.record) for node in self._nodes for each in node.core.replica_set.custody.copies()]
        return {(name, record.shard.shard, record.lost) for name, record in records}

    @property
    def _awaiting_witnesses(self) -> bool:
        return any(not each.is_healthy for node in self._nodes for each in node.core.replica_set.custody.copies())


def _labels(core: NodeCore, shard: ShardId) -> list[Label]:
    copies = [
        (place, record) for place, record in core.replica_set.custody._aside.retired_copies() if record.shard.shard == shard
    ]
    return [label for copy in copies for label in core.replica_set.custody._labels(*copy)]


def _fills_gap(label: Label, replica: ShardReplica) -> bool:
    gap, lineage = replica.stored.lacking, replica.raft.configuration.lineage
    if gap is None or not label.is_intact or label.history_gap != NO_GAP or not lineage.includes(label.line, label.index):
        return False
    return (label.start, label.end) == replica.cache.interval and gap.first < label.history_through
