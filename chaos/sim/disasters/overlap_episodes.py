"""Episodes in which the archived histories of two shards cover the same hashes. `episodes.py` registers them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.sim.disasters.split_episodes import MIDDLE, PARENT, base_of, elect_and_archive
from chaos.sim.disasters.strikes import until
from chaos.sim.disasters.traffic import KEYS, SPACE
from cluster.archive.names import BASES
from cluster.ids import SYSTEM_SHARD, DocumentId, NodeId, ShardId
from cluster.restore.catalog import read_catalog
from cluster.restore.restore import plan_restore
from cluster.shardmap.hashing import key_hash

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage

N1, N2, N3, N4, N5, N6 = (NodeId(f"n{number}") for number in range(1, 7))
LAST_HASH, LAST_KEY = max((key_hash(SPACE, key), key) for key in KEYS)


async def stale_range_restored(stage: Stage) -> None:
    """A parent is recovered from a base with its child's range. The child splits, and all nodes are destroyed."""
    child = await _load_parent_beside_child(stage)
    await stage.split(child, LAST_HASH)
    await stage.ship()
    stage.destroy_all()


async def stale_range_recovered(stage: Stage) -> None:
    """Like `stale_range_restored`, but a replica of the child survives from before its split."""
    child = await _load_parent_beside_child(stage)
    await stage.write([LAST_KEY])
    stage.expect_no_loss([LAST_KEY])
    await stage.housekeep()
    stage.partition(N4)
    await stage.split(child, LAST_HASH)
    await stage.ship()
    stage.destroy(N5)
    await stage.recover()
    stage.resume_uploads(*stage.world.names)


async def _load_parent_beside_child(stage: Stage) -> ShardId:
    """Recover the parent from its archive before the split, while the child keeps its quorum. Then stall the child's leader."""
    system = (await stage.leader(SYSTEM_SHARD)).core.replicas[SYSTEM_SHARD].raft.configuration
    voters = [node for replica, node in system.places if replica in system.voters]  # five of the six nodes
    kept, lost = (N6, N1) if N6 in voters else (N1, N6)
    await elect_and_archive(stage, system=kept)
    stage.stall_uploads(N2)
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N4)
    await stage.move(child, N3, N5)
    await stage.elect(child, N5)
    await base_of(stage, child)
    await stage.demote_followers(child)
    await stage.demote_followers(SYSTEM_SHARD)
    await stage.move(PARENT, kept, lost)
    stage.destroy(N2, N3, lost)
    stage.stall_uploads(*[name for name in stage.world.names if name != N2], prefix=BASES)
    await stage.try_recovery(N2, N3, lost)
    await stage.write()
    stage.expect_no_loss([LAST_KEY])
    await stage.ship()
    stage.stall_uploads(N4, N5)
    return child


async def erasure_before_orphan(stage: Stage) -> None:
    """A parent erases a document's history after a gap in its archive. A child then takes the document and gets a base."""
    world = stage.world
    await elect_and_archive(stage, system=N3)
    stage.stall_uploads(N2)
    await stage.cut_log(PARENT)
    await stage.erase_history(LAST_KEY)
    child = await stage.split(PARENT, MIDDLE)
    await stage.elect(child, N3)
    await base_of(stage, child)
    stage.stall_uploads(N2, prefix=BASES)
    archive = world.stores.archive_of(world.machines.cluster)
    await until(lambda: child in read_catalog(archive).divisions)
    for latest in (True, False):
        if plan_restore(archive, latest=latest, before_gaps=True).omits(DocumentId(SPACE, LAST_KEY)):
            raise Violation("losses", f"a restore omits {LAST_KEY}, although the base of shard {child} follows its erasure")
    stage.resume_uploads(N2)


async def abandoned_child_in_map(stage: Stage) -> None:
    """A recovery abandons a split. The parent's new timeline is archived, but that of the system shard is not."""
    await elect_and_archive(stage, system=N2)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.partition(N1)
    stage.partition(N4)
    await base_of(stage, await stage.split(PARENT, MIDDLE))
    await stage.ship()
    stage.stall_uploads(N4)
    stage.stall_uploads(N1, prefix=BASES)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy_all()
