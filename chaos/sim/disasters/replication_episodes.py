"""Episodes in which the operator runs `moot shards replicate` under writes. `episodes.py` registers them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING

from chaos.checkers.disasters.replication import check_progress, unfinished
from chaos.plans.disasters import Blow
from chaos.sim.disasters.injector import DisasterInjector
from cluster.errors import ClusterError, ConsentRequired
from cluster.ids import NodeId, ShardId
from cluster.tools.admin.replication import replicate
from cluster.tools.status.status import overview_data

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1 = NodeId("n1")
N3 = NodeId("n3")
FIRST = ShardId(1)
POLL_S = 0.2
PATIENCE_MS = 40_000.0
"""How long the cluster may take to reach the factor."""
TRANSIENT = (Blow.CRASH, Blow.POWER_LOSS, Blow.PARTITION)
BLOWS_MAX = 6
BLOW_EVERY_S = 2.0


async def factor_one_to_three(stage: EpisodeContext) -> None:
    """A single node gets two or three peers and a factor of 3, under faults. Then the first node is lost."""
    source = stage.world.streams.named("replication")
    await stage.write(times=5)
    for _ in range(source.choice((2, 3))):
        await stage.world.machines.add()
    await _change_under_writes(stage, 3, blows=source.randint(0, BLOWS_MAX))
    stage.destroy(N1)
    await stage.write()


async def factor_three_to_five(stage: EpisodeContext) -> None:
    """Six nodes on three hosts get a factor of 5, under faults. Then two nodes are lost."""
    await _pair_nodes(stage)
    await _change_under_writes(stage, 5, blows=stage.world.streams.named("replication").randint(1, BLOWS_MAX))
    stage.destroy(N1, N3)
    await stage.write()


async def factor_five_to_three(stage: EpisodeContext) -> None:
    """Six nodes on three hosts get a factor of 3, under faults. Then a node is lost."""
    await _pair_nodes(stage)
    await _change_under_writes(stage, 3, blows=stage.world.streams.named("replication").randint(1, BLOWS_MAX))
    stage.destroy(N1)
    await stage.write()


async def factor_three_to_one(stage: EpisodeContext) -> None:
    """Three nodes get a factor of 1, under faults. Then all of them restart."""
    await _change_under_writes(stage, 1, blows=stage.world.streams.named("replication").randint(1, BLOWS_MAX))
    stage.restart(*stage.world.first_names)
    await _reach(stage, 1)
    await stage.write()


async def raised_factor_restored(stage: EpisodeContext) -> None:
    """The factor is raised without faults. It must outlast a restart of all nodes, and a restore from the archive."""
    world = stage.world
    await _pair_nodes(stage)
    await _change_under_writes(stage, 5, blows=0)
    stage.restart(*world.first_names)
    await _reach(stage, 5)
    await stage.complete_archive()
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy_all()
    await stage.let_operator_work(lambda: len(world.machines.existing) == 5)
    await _reach(stage, 5)


async def _pair_nodes(stage: EpisodeContext) -> None:
    """Put two nodes on each host, and wait until the replicas are spread over the hosts."""
    world = stage.world
    for number, name in enumerate(world.first_names):
        world.machines.labels[name] = f"machine-{number // 2}"
    stage.restart(*world.first_names)
    await stage.housekeep()  # the nodes register their labels
    await _reach(stage, world.replication_factor)


async def _change_under_writes(stage: EpisodeContext, factor: int, *, blows: int) -> None:
    """Run the command until it succeeds, and wait until the cluster has the factor. blows: the number of faults meanwhile."""
    world = stage.world
    writer = world.loop.begin(_keep_writing(stage))
    faults = world.loop.begin(_disturb(stage, blows))
    consent = ""
    while True:
        try:
            await replicate(world.machines.routes, factor, consent)
            break
        except ConsentRequired as error:
            consent = error.details["digest"]
            world.replication_factor = factor  # until now, the checkers have demanded all copies
        except ClusterError:
            await asyncio.sleep(POLL_S)
    await _reach(stage, factor, is_calm=not blows)
    await faults
    await _reach(stage, factor)
    writer.cancel()
    world.replication_factor = factor


async def _keep_writing(stage: EpisodeContext) -> None:
    while True:
        await stage.write()
        await asyncio.sleep(POLL_S)


async def _disturb(stage: EpisodeContext, blows: int) -> None:
    """Crash and partition random nodes. In half of the runs with faults, also split a shard."""
    world = stage.world
    source = world.streams.named("replication/faults")
    injector = DisasterInjector(world, stage.traffic)
    tasks: list[Awaitable[object]] = []
    if blows and source.random() < 0.5:
        interval = (await stage.leader(FIRST)).core.replicas[FIRST].cache.interval
        tasks.append(world.loop.begin(stage.split(FIRST, stage.traffic.near_middle(interval))))
    for _ in range(blows):
        await asyncio.sleep(BLOW_EVERY_S * source.random())
        tasks.append(world.loop.begin(injector.hit(source.choice(world.machines.existing), source.choice(TRANSIENT))))
    await asyncio.gather(*tasks)


async def _reach(stage: EpisodeContext, factor: int, *, is_calm: bool = False) -> None:
    """Wait until the cluster has the factor, and `moot status` counts as many copies. is_calm: there are no faults."""
    world = stage.world
    ends_ms = world.now_ms + PATIENCE_MS
    while True:
        status = await overview_data(world.machines.routes)
        if is_calm:
            check_progress(world, status, factor)
        violation = unfinished(world, factor)
        if violation is None and status["healthy"] and status["copies"] >= factor:
            return
        if violation is not None and world.now_ms > ends_ms:
            raise violation
        await asyncio.sleep(POLL_S)
