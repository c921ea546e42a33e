"""Stops replicas during a composed run, with halting commands and disk corruption."""

from __future__ import annotations

import asyncio
import random

from chaos.plans.journal import SPACE
from chaos.sim.disasters.episode_context import EpisodeContext
from chaos.sim.disasters.injector import LOOK_S, until
from chaos.sim.disasters.traffic import KEYS
from chaos.sim.disasters.world import Halt
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE, DocumentId, LogIndex, NodeId
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family

POSTPONED = 0.8
"""The probability that a stopped replica is not rebuilt until its node restarts. Otherwise it rarely outlasts its step."""


class ReplicaStopper:
    """The faults that stop a replica while its node keeps running.

    last_node: the node of the most recent fault, if any.
    """

    def __init__(self, stage: EpisodeContext) -> None:
        self._stage = stage
        self._world = stage.world
        self._postponed: dict[NodeId, int] = {}
        """The nodes that postpone a rebuild, each with the incarnation of its process."""
        self.last_node: NodeId | None = None

    async def halt(self, replica: ShardReplica, source: random.Random) -> None:
        """Send a command that halts only this replica."""
        traffic = self._stage.traffic
        number = traffic.next_number()
        self._world.halts[number] = Halt(frozenset([replica.node]), crashes=False)
        self._stopped(replica, "halt", source)
        await traffic.send(source.choice(_keys_of(replica)), "halt", number)
        await until(lambda: bool(replica.health.halted))

    async def corrupt_log(self, replica: ShardReplica, source: random.Random) -> None:
        """Corrupt the replica's Raft vote, which makes its log count as lost, or one of its entries."""
        if source.random() < 0.6:
            self._corrupt(replica, Family.META, [keys.shard_meta(replica.id, keys.SHARD_HARD_STATE)], source)
        else:
            indexes = range(replica.log.first_index, replica.raft.last_index + 1)
            self._corrupt(replica, Family.LOG, [keys.log_entry(replica.id, LogIndex(each)) for each in indexes], source)
        await asyncio.sleep(LOOK_S)

    async def corrupt_document(self, replica: ShardReplica, source: random.Random) -> None:
        """Corrupt a checkpoint of the replica, which notices that only when it reads the document."""
        prefix = keys.checkpoints_prefix(replica.id, replica.cache.generation)
        documents = [DocumentId(SYSTEM_SPACE, SYSTEM_KEY), *[DocumentId(SPACE, key) for key in KEYS]]
        self._corrupt(replica, Family.RECORDS, [keys.checkpoint(prefix, each) for each in documents], source)
        await asyncio.sleep(LOOK_S)

    def remove_causes(self) -> None:
        """Let halted replicas continue once their nodes restart."""
        for number in self._world.halts:
            self._stage.remove_cause(number)

    def allow_rebuilds(self) -> None:
        """Restart the nodes that still postpone a rebuild."""
        self._stage.restart(*[name for name, life in self._postponed.items() if self._world.nodes[name].lives == life])

    def _corrupt(self, replica: ShardReplica, family: Family, among: list[bytes], source: random.Random) -> None:
        node = self._world.nodes[replica.node]
        if stored := [key for key in among if node.disk.get(family, key) is not None]:
            node.kill(1.0)
            node.disk.flip_bit(family, source, stored)
            node.restart()
            self._stopped(replica, f"corrupt {family.name.lower()}", source)

    def _stopped(self, replica: ShardReplica, fault: str, source: random.Random) -> None:
        name = self.last_node = replica.node
        self._world.note("stopped", name, f"shard {replica.id}: {fault}")
        if source.random() < POSTPONED:
            self._postponed[name] = self._world.nodes[name].lives
            self._stage.postpone_rebuilds(name)
            self._stage.ignore_invitations(name, replica.id)


def _keys_of(replica: ShardReplica) -> list[str]:
    return [key for key in KEYS if replica.cache.owns(SPACE, key)]
