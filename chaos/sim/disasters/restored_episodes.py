"""Episodes in which a restored cluster is lost before its own archive is complete. `episodes.py` registers them."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from chaos.checkers.disasters.archive_copy import ArchiveCopy
from chaos.checkers.violation import Violation
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.traffic import KEYS
from cluster.errors import ArchiveDamaged
from cluster.ids import ShardId
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.node.restore.restore import plan_restore
from cluster.shard.archive.names import BASES, LOGS

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

FIRST = ShardId(1)
FIRST_BASES = f"{BASES}{FIRST:05d}"


async def restored_log_partly_shipped(stage: EpisodeContext) -> None:
    """A cluster is restored from a shard's whole log, and ships it again. A restore is planned after each log object."""
    world, bucket = stage.world, stage.world.stores.bucket
    await stage.complete_archive()
    await stage.write(KEYS[:1], times=8)
    await stage.ship()
    stage.destroy_all()
    for path in [path for path in bucket.objects if path.partition("/")[2].startswith(FIRST_BASES)]:
        del bucket.objects[path]
    kept = plan_restore(world.stores.archive_of(world.machines.cluster)).sources[FIRST].last
    await stage.let_operator_work(lambda: world.marks["restores"] > 0)
    cluster = world.machines.cluster.hex()

    def has_fork_and_metadata() -> bool:
        bases = ArchiveCopy(bucket, cluster).names(FIRST_BASES)  # a base can reach the fork before the log does
        sources, _ = read_catalog(Archive(ArchiveCopy(bucket, cluster, bases), cluster)).sources()
        return len(sources) > 1 and sources[FIRST].last > kept

    await until(has_fork_and_metadata)
    folder = ArchiveCopy(bucket, cluster)
    logs = folder.names(LOGS)
    for count in range(len(logs)):
        archive = Archive(ArchiveCopy(bucket, cluster, [*folder.names(FIRST_BASES), *logs[count:]]), cluster)
        with suppress(ArchiveDamaged):
            plan = plan_restore(archive)
            if (last := plan.sources[FIRST].last) < kept and FIRST not in plan.catalog.before_gaps:
                raise Violation(
                    "losses", f"a restore kept shard {FIRST} up to entry {kept}, but the next silently ends at {last}"
                )
