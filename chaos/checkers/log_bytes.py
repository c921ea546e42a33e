"""Checks that the Raft logs of a node stay within their budget in bytes (`cluster.node.core.retention.log_budget`).

The checker measures the entries on the disk, so it does not depend on the node's own accounting.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import NodeId
from cluster.node.core.retention.log_budget import RETRY_MS
from cluster.raft.configuration import TAG
from cluster.shard.compaction import CompactionConfig
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

EVERY_MS: Final = 100.0
"""The interval between measurements. Logs that exceed the budget are measured after every turn."""
EXCESSES_MAX: Final = int(1.5 * RETRY_MS / EVERY_MS)
"""The number of intervals for which logs may exceed the budget. A node may take `RETRY_MS` to notice that a hold has ended."""


class LogBytes(Checker):
    """A checker that fails the run if a node keeps more truncatable entries than its budget allows."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        limits = world.scenario.limits
        self.needed = limits.checkpoints and limits.log_bytes_max < CompactionConfig().bytes_max
        self._limit = limits.log_bytes_max + limits.compaction.review_bytes
        self._due_ms: dict[NodeId, float] = {}
        self._excesses: dict[NodeId, int] = {}

    def booted(self, node: SimulatedNode) -> None:
        self._due_ms[node.name], self._excesses[node.name] = node.clock_ms, 0

    def turned(self, node: SimulatedNode) -> None:
        name = node.name
        is_due = node.clock_ms >= self._due_ms[name]
        if not (is_due or self._excesses[name]):
            return
        if is_due:
            self._due_ms[name] = node.clock_ms + EVERY_MS
        size = sum(_truncatable_bytes(node, replica) for replica in node.core.replicas.values())
        if node.core.tasks.log_budget.deadline_ms < float("inf"):
            self.world.marks["log_budgets_reached"] += 1
        self._excesses[name] = self._excesses[name] + is_due if size > self._limit else 0
        if self._excesses[name] > EXCESSES_MAX:
            raise Violation("log bytes", f"{name} keeps {size} bytes of Raft logs, and its limit is {self._limit}")


def _truncatable_bytes(node: SimulatedNode, replica: ShardReplica) -> int:
    """The size of the entries that a replica has applied and that nothing entitles it to keep, except for configurations."""
    last = min(replica.settled, replica.raft.persisted_index)  # Raft truncates only what a slow disk has synced
    if replica.archive is not None:
        last = replica.archive.floor(last)
    first = max(replica.log.snapshot.index, replica.replay_to) + 1  # a snapshot may have skipped entries
    if last < first or not replica.health.may_apply or replica.compactor._snapshot_is_not_enough:
        return 0
    if not replica.raft.configuration_at(last).voters:
        return 0  # Raft cannot describe a snapshot before a new replica's first configuration
    committed = node.world.consensus.committed.get(replica.id, {})
    counted = [index for index in range(first, last + 1) if index in committed and committed[index][1][:1] != bytes([TAG])]
    size = sum(len(node.disk.peek(Family.LOG, keys.log_entry(replica.id, index)) or b"") for index in counted)
    return max(0, size - replica.log_size.allowance_bytes)
