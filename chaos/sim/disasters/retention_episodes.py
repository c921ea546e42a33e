"""Episodes in which an outdated base seems to cover the range of a shard that has none. `episodes.py` registers them."""

from __future__ import annotations

from typing import TYPE_CHECKING
from unittest.mock import patch

from chaos.checkers.violation import Violation
from chaos.sim.disasters.archive_episodes import (
    FIRST,
    N1,
    N2,
    N3,
    archive_on_n2,
    bases_of,
    run_retention_days_later,
    voters_on_n1,
)
from chaos.sim.disasters.strikes import until
from cluster.core.replicas.splits import SplitExecutor
from cluster.ids import SYSTEM_SHARD
from cluster.restore.restore import plan_restore
from cluster.shardmap.hashing import HASH_SPACE

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage


async def silent_child_retained(stage: Stage) -> None:
    """Like `repeated_child_retained`, but the new child's leader cannot upload its log either. Then the cluster is lost."""
    world, core = stage.world, stage.world.nodes[N1].core
    await archive_on_n2(stage)
    while any(world.nodes[name].core.replicas[FIRST].raft.snapshot.index < 2 for name in (N1, N2, N3)):
        await stage.write(times=4)  # a log from its first entry would need no base
        await stage.ship()
    stage.ignore_entries(N1, FIRST, after=core.replicas[FIRST].raft.last_index)
    for name in (N2, N3):  # the split is not reported yet
        setattr(world.nodes[name].core.placement.map_sync, "look_at", lambda *_: False)  # noqa: B010
    await stage.begin_split(FIRST, HASH_SPACE // 2)
    await until(lambda: bool(core.router.map.state.splits))
    child = core.router.map.state.splits[0].child
    await until(lambda: bool(bases_of(stage, child)))
    stage.destroy(N2, N3)
    stage.stall_uploads(*world.names)
    stage.restart(N1)
    with patch.object(SplitExecutor, "_copy_slice"):  # as if the shard were large
        await stage.recover()
        await stage.write(times=4)
    stage.expect_no_loss()
    await stage.let_operator_work(lambda: voters_on_n1(stage, FIRST) == voters_on_n1(stage, SYSTEM_SHARD) == 3)
    assert await stage.split(FIRST, HASH_SPACE // 2) == child, "the plan has survived"
    other = next(node for _, node in world.nodes[N1].core.replicas[FIRST].raft.configuration.places if node != N1)
    await stage.elect(child, N1)
    await stage.elect(FIRST, other)
    await stage.elect(SYSTEM_SHARD, other)
    stage.resume_uploads(other)
    while all(base.end.end == HASH_SPACE for base in bases_of(stage, FIRST) if base.name.line):
        await stage.write(stage.keys_in(FIRST))
        await stage.ship()
    await until(lambda: any(base.name.line for base in bases_of(stage, SYSTEM_SHARD)))
    await stage.ship()
    archive = world.stores.archive_of(world.machines.cluster)
    before = plan_restore(archive).pasts[child].last
    run_retention_days_later(stage)
    if plan_restore(archive).pasts[child].last < before:
        raise Violation("archives", f"retention has deleted what shard {child} needs, and a restore omits its commands")
    stage.destroy_all()
