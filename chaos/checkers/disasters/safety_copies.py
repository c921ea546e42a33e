"""Checks that a recovery changes a survivor only after the survivor has saved a copy of the data at risk."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from chaos.checkers.violation import Violation
from cluster.ids import NodeId, ShardId
from cluster.shard.recovery.plan import RecoveryPlan
from cluster.shard.storage.engine import Family
from cluster.shard.storage.keys import after_prefix

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld
    from chaos.sim.disk import Disk

CHANGES: Final = frozenset({"BarNodes", "RecordRecovery", "InstallCode", "InstallArchived", "AppendArchived", "RecoverShard"})


class SafetyCopyChecker:
    """A checker that compares a survivor's copies with the logs that the planned shards had when the recovery began.

    It ignores checkpoints and other shards, which may have advanced since the copy that a retry reuses.
    """

    def __init__(self, world: DisasterWorld) -> None:
        self._world = world
        self._expected: dict[NodeId, dict[bytes, bytes]] = {}
        self._checked = CHANGES

    def began(self, plan: RecoveryPlan) -> None:
        """Record the logs at the time when the operator confirms a plan."""
        shards = [each.shard for each in plan.shards]
        self._expected = {node.name: _intact_entries(node.disk, shards) for node in self._world.machines.existing}

    @contextmanager
    def restoring_code(self) -> Iterator[None]:
        """Allow the calls of `moot space restore-code`, which is not a recovery and saves no copy."""
        self._checked = CHANGES - {"InstallCode"}
        try:
            yield
        finally:
            self._checked = CHANGES

    def called(self, node: NodeId, method: str) -> None:
        """Check an admin call before the node executes it."""
        if method not in self._checked:
            return
        expected = self._expected.pop(node, {})
        stores = self._world.machines.safety_copies[node].stores.values()
        if not any(all(store.get(Family.LOG, key) == value for key, value in expected.items()) for store in stores):
            raise Violation("safety_copies", f"{method} changes {node}, which has no copy of its data from before the recovery")


def _intact_entries(disk: Disk, shards: list[ShardId]) -> dict[bytes, bytes]:
    store = disk.checkpoint()  # reading the disk itself could trigger an injected fault
    scans = [store.scan(Family.LOG, shard.to_bytes(4), after_prefix(shard.to_bytes(4))) for shard in shards]
    return {key: value for scan in scans for key, value in scan if (Family.LOG, key) not in disk.rotten}
