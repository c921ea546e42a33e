"""Episodes in which a shard seems to have lost its quorum, but its voters can still elect. `episodes.py` registers them."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING
from unittest.mock import patch

from chaos.sim.disasters.strikes import until
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shardmap.hashing import HASH_SPACE

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage

N1, N2, N3, N4 = (NodeId(f"n{number}") for number in range(1, 5))
FIRST, SECOND = ShardId(1), ShardId(2)


async def majority_behind_split(stage: Stage) -> None:
    """Only the leader has applied a split when another node is declared lost. The followers apply it behind a partition."""
    followers = [stage.world.nodes[name].core for name in (N2, N3)]
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.write()
    with ExitStack() as slow:
        for core in followers:
            slow.enter_context(patch.object(core._splits, "_copy"))
        await stage.begin_split(FIRST, HASH_SPACE // 2)
        stage.destroy(N4)
        await stage.try_recovery(N4)
        stage.partition(N1)
    await until(lambda: all(SECOND in core.replicas for core in followers))
    await stage.write()
    stage.expect_no_loss()
    stage.end_partitions()
    await stage.housekeep()
