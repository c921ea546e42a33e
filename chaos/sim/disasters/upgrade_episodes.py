"""Episodes that restore the data of release 0.3 after an isolation. `episodes.py` registers them.

That release recorded an isolation in the cluster metadata instead of the shard's log, and its recoveries stored no timeline
number. The episodes write such data with the current code.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.isolation_episodes import check_isolated
from chaos.sim.disasters.split_episodes import elect_and_archive
from chaos.sim.disasters.survivor_episodes import recover_with_padding
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.restore.catalog.catalog import read_catalog
from cluster.node.restore.restore import plan_restore
from cluster.shard.archive.names import BASES
from cluster.shard.map.hashing import key_hash
from cluster.shard.recovery import sources
from cluster.shard.recovery.plan import RecoveryPlan
from cluster.shard.recovery.planner import plan_recovery
from cluster.tools.admin import recovery
from cluster.tools.rpc.calls import ask_one

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3, N4, N5 = (NodeId(f"n{number}") for number in range(1, 6))
FIRST = ShardId(1)


async def upgrade_isolation_abandoned(stage: EpisodeContext) -> None:
    """A recovery abandons an isolated command, and reuses its index. The recovery's record is archived last."""
    world = stage.world
    archive = world.stores.archive_of(world.machines.cluster)
    await elect_and_archive(stage, system=N2)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.stall_uploads(*world.names, prefix=BASES)
    stage.partition(N1)
    await stage.move(FIRST, N1, N5)  # every replica must halt, so only a replaced one can miss the command
    await _isolate_in_metadata(stage)
    await stage.housekeep()
    (isolated,), at_ms = world.nodes[N2].core.metadata.current.isolated, world.true_wall_ms
    await stage.housekeep()
    stage.stall_uploads(N1, N4)
    stage.destroy(N2, N3, N5)
    await stage.try_recovery(N2, N3, N5)
    await stage.add_voter(SYSTEM_SHARD, N4)
    await stage.elect(SYSTEM_SHARD, N4)
    await stage.elect(FIRST, N1)
    stage.stall_uploads(N1, prefix=BASES)
    while world.nodes[N1].core.replicas[FIRST].applied <= isolated.index:
        await stage.write()
    await stage.ship()
    plan = plan_restore(archive, latest=True)
    if plan.sources[FIRST].lineage.timeline and plan.metadata.isolated:
        raise Violation("losses", f"a restore applies the isolation in entry {isolated.index} to another timeline")
    stage.resume_uploads(*world.names)
    await stage.housekeep()
    if isolated not in plan_restore(archive, at_ms).metadata.isolated:
        raise Violation("states", "a restore to a time before a recovery runs a command that was isolated then")


async def upgrade_isolation_inherited(stage: EpisodeContext) -> None:
    """A split moves the document of an isolated command. All nodes are destroyed before the child has a base."""
    await elect_and_archive(stage, system=N2)
    stage.stall_uploads(*stage.world.names, prefix=BASES)
    key, number = await _isolate_in_metadata(stage)
    await stage.split(FIRST, key_hash(SPACE, key))
    await _restore_and_check(stage, key, number)


async def upgrade_isolation_after_padding(stage: EpisodeContext) -> None:
    """A command is isolated after a recovery has padded the log. All nodes are destroyed before the next base."""
    world = stage.world
    archive = world.stores.archive_of(world.machines.cluster)
    with _unnumbered_timelines():
        await recover_with_padding(stage)
    stage.resume_uploads(N1)
    await stage.add_voter(FIRST, N4)
    await until(
        lambda: any(number and timeline.bases for number, timeline in read_catalog(archive).timelines.of(FIRST).items())
    )
    stage.stall_uploads(*world.names, prefix=BASES)
    await _restore_and_check(stage, *await _isolate_in_metadata(stage))


async def isolation_at_repeated_fork(stage: EpisodeContext) -> None:
    """Two recoveries fork at the same entry. The archived metadata has only the first, and an isolation in its timeline."""
    world = stage.world
    await elect_and_archive(stage, system=N4)
    await stage.demote_followers(SYSTEM_SHARD)
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST)
    await stage.ship()
    stage.stall_uploads(*world.names, prefix=BASES)
    stage.ignore_invitations(N1, FIRST)
    freeze = partial(ask_one, world.machines.routes[0], "FreezePlacement")
    await freeze(frozen=True)  # a new member that has not halted would block the isolation
    stage.destroy(N3)
    with _unnumbered_timelines():
        await stage.try_recovery(N3)
    await _isolate_in_metadata(stage)
    await stage.housekeep()
    (isolated,) = world.nodes[N4].core.metadata.current.isolated
    stage.stall_uploads(N4)
    stage.destroy(N2)
    await stage.try_recovery(N2, N3)
    while world.nodes[N1].core.replicas[FIRST].applied <= isolated.index:
        await stage.write()
    await stage.ship()
    plan = plan_restore(world.stores.archive_of(world.machines.cluster), latest=True)
    if plan.sources[FIRST].lineage.timeline > 1 and plan.metadata.isolated:
        raise Violation("losses", f"a restore applies the isolation in entry {isolated.index} to another timeline")
    stage.resume_uploads(*world.names)
    await freeze(frozen=False)


@contextmanager
def _unnumbered_timelines() -> Iterator[None]:
    """Make recoveries store neither a timeline number nor lower bounds for shard IDs and metadata versions."""

    def plan(*arguments: Any) -> RecoveryPlan:
        return replace(plan_recovery(*arguments), next_shard=0, version=0)

    with patch.object(sources, "next_timeline", lambda known, wall_ms: 0), patch.object(recovery, "plan_recovery", plan):
        yield


async def _isolate_in_metadata(stage: EpisodeContext) -> tuple[str, int]:
    """Halt the first shard, and isolate the command through the system document. Return the command's key and number."""
    leader = await stage.leader(FIRST)
    assert not leader.core.metadata.current.next_shard, "only recoveries like those of release 0.3 have been recorded"
    number, replica = await stage.halt(FIRST), leader.core.replicas[FIRST]
    command = {"shard": FIRST, "index": replica.next_index, "offset": replica.health.suspected_offset, "reason": "it halts"}
    assert leader.membership is not None, "the node is running"
    leader.membership.loop.begin(leader.membership.system_document.send("isolate", command))
    await until(lambda: not replica.health.halted)
    await stage.leader(FIRST)
    stage.world.marks["isolations"] += 1
    return stage.key_in(FIRST), number


async def _restore_and_check(stage: EpisodeContext, key: str, number: int) -> None:
    await stage.housekeep()
    stage.destroy_all()
    stage.remove_cause(number)  # otherwise the operator would hide a lost isolation by repeating it
    await check_isolated(stage, key, number)
