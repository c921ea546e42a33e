"""Checks that an archive can be restored whenever `moot status` reports it as complete."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

from chaos.checkers.violation import Violation
from cluster.errors import ArchiveDamaged, ForeignArchive
from cluster.ids import NodeId
from cluster.node.restore.catalog.catalog import Archive, Catalog
from cluster.node.restore.restore import Plan, Restore, plan_restore
from cluster.shard.archive.names import CODE, PACKS
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from cluster.shard.storage.memory import MemoryEngine

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld

CHECK_EVERY_MS = 4_000.0
NOTICE_MS = 3_000.0
"""How long after their periodic check the nodes may take to report that their archive was emptied."""
_OWNER = RegisteredNode(NodeId("restored"), MembershipState.ACTIVE, b"", "0.0.0.0", 7401, 7402, 7400)


class Archives:
    """A checker that restores the archive into memory when `moot status` first reports it as complete, and periodically after.

    complete_cluster: the ID of the newest cluster whose archive in the configured bucket was reported as complete, or empty.
    exchanging: whether the nodes are being switched to another archive.
    is_foreign: whether the archive belongs to another cluster, or has diverged from this one.
    has_gap: whether a node has reported truncating unarchived entries since the archive was last reported as complete.
    """

    def __init__(self, world: DisasterWorld) -> None:
        self._world = world
        self.complete_cluster = b""
        self.exchanging = self.is_foreign = False
        self.has_gap = False
        self._trusted_from_ms = 0.0
        self._checked_ms = -math.inf

    @property
    def was_complete(self) -> bool:
        """Whether the operator can rely on a restore."""
        return bool(self.complete_cluster) and not self.exchanging

    def exchanged(self, *, emptied: bool) -> None:
        """Record that the configured bucket was replaced or emptied."""
        self.exchanging, self.complete_cluster, self._checked_ms = False, b"", -math.inf
        self.is_foreign = False
        archive = self._world.scenario.archive
        assert archive is not None, "only an archive is exchanged"
        self._trusted_from_ms = self._world.now_ms + (archive.config.check_every_ms + NOTICE_MS if emptied else 0.0)

    def refused(self, error: ForeignArchive) -> None:
        """Check a recovery's rejection of the archive as foreign.

        A survivor may be unable to confirm that the cluster's own archive belongs to it, but must never contradict that
        archive.
        """
        if error.details["node"] and not self.is_foreign:
            raise Violation("archives", f"a recovery rejects the cluster's own archive: {error.message}")

    def reported(self, status: dict[str, Any], began_ms: float) -> None:
        """Check the output of a `moot status` call that began at `began_ms`."""
        world, cluster = self._world, bytes.fromhex(status["cluster_id"])
        if status["archive"] is None or self.exchanging or began_ms < self._trusted_from_ms:
            return
        if any(each["about"] == "archive" for each in status["findings"]):
            self._checked_ms = -math.inf
            self.has_gap |= any(row["shards_cut"] for row in status["archive"]["nodes"])
            return
        self.has_gap = False
        if world.now_ms >= self._checked_ms + CHECK_EVERY_MS or cluster != self.complete_cluster:
            self._checked_ms, self.complete_cluster = world.now_ms, cluster
            archive = world.stores.archive_of(cluster)
            try:
                plan = plan_restore(archive)
                _check_no_fallback(plan.catalog)
                restored_in_memory(archive, plan, world.true_wall_ms)
            except ArchiveDamaged as error:
                raise Violation("archives", f"`moot status` reports a complete archive, but: {error.message}") from error
            world.marks["archives_verified"] += 1


def restored_in_memory(archive: Archive, plan: Plan, now_ms: int) -> MemoryEngine:
    """Return the data that a restore with this plan writes. Raises ArchiveDamaged if the restore fails."""
    engine = MemoryEngine()
    for _ in Restore(archive, plan, 1, engine, _OWNER).run(now_ms):
        pass
    return engine


def _check_no_fallback(catalog: Catalog) -> None:
    """Raise ArchiveDamaged if a restore replaces a base, pack or bundle with older objects, which retention will delete."""
    has_excluded = any(timeline.excluded for timeline in catalog.timelines.values())
    for name, what in catalog.problems.items():
        if has_excluded or name.startswith((CODE, PACKS)):
            raise ArchiveDamaged(what, object=name)
