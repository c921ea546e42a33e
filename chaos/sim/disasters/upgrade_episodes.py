"""Episodes in which a command is isolated during an upgrade from release 0.3. `episodes.py` registers them.

Only then is an isolation recorded in the cluster metadata instead of the shard's log. The old node runs the current code, and
differs only in the version that it reports and in its survey for a recovery.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.isolation_episodes import check_isolated
from chaos.sim.disasters.split_episodes import elect_and_archive
from chaos.sim.disasters.survivor_episodes import recover_with_padding
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.admin.context import Row
from cluster.node.core.replicas.halts import HALTS_PROTOCOL_VERSION
from cluster.node.restore.catalog.catalog import read_catalog
from cluster.node.restore.restore import plan_restore
from cluster.shard.archive.names import BASES
from cluster.shard.map.hashing import key_hash
from cluster.tools.rpc.calls import ask_one

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3, N4, N5 = (NodeId(f"n{number}") for number in range(1, 6))
FIRST = ShardId(1)
OLD_RESPONSES: dict[str, Row] = {"GetStatus": {"version": "0.3.0"}, "SurveyReplicas": {"ceilings": None}}


async def upgrade_isolation_abandoned(stage: EpisodeContext) -> None:
    """A recovery abandons an isolated command, and reuses its index. The recovery's record is archived last."""
    world = stage.world
    archive = world.stores.archive_of(world.machines.cluster)
    await elect_and_archive(stage, system=N2)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.stall_uploads(*world.names, prefix=BASES)
    stage.partition(N1)
    await stage.move(FIRST, N1, N5)  # every replica must halt, so only a replaced one can miss the command
    await _isolate_beside_old_node(stage, old=N3)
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
    key, number = await _isolate_beside_old_node(stage, old=N3)
    await stage.split(FIRST, key_hash(SPACE, key))
    await _restore_and_check(stage, key, number)


async def upgrade_isolation_after_padding(stage: EpisodeContext) -> None:
    """A command is isolated after a recovery has padded the log. All nodes are destroyed before the next base."""
    world = stage.world
    archive = world.stores.archive_of(world.machines.cluster)
    _survey_as_old_node(stage, N4)
    await recover_with_padding(stage)
    stage.resume_uploads(N1)
    await stage.add_voter(FIRST, N4)
    await until(
        lambda: any(number and timeline.bases for number, timeline in read_catalog(archive).timelines.of(FIRST).items())
    )
    stage.stall_uploads(*world.names, prefix=BASES)
    await _restore_and_check(stage, *await _isolate_beside_old_node(stage, old=N4))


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
    _survey_as_old_node(stage, N2)
    freeze = partial(ask_one, world.machines.places[0], "FreezePlacement")
    await freeze(frozen=True)  # a new member that has not halted would block the isolation
    stage.destroy(N3)
    await stage.try_recovery(N3)
    await _isolate_beside_old_node(stage, old=N2)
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


def _survey_as_old_node(stage: EpisodeContext, name: NodeId) -> None:
    """Make a node respond to a recovery like release 0.3. A recovery without such a survivor locks that release out."""
    service = stage.world.machines.admins[name].service
    call = service.call

    async def as_old_node(method: str, request: Row, principal: str) -> Row:
        return {**await call(method, request, principal), **OLD_RESPONSES.get(method, {})}

    setattr(service, "call", as_old_node)  # noqa: B010


async def _isolate_beside_old_node(stage: EpisodeContext, *, old: NodeId) -> tuple[str, int]:
    """Halt the first shard, isolate the command, and upgrade the old node. Return the command's key and number."""
    leader, cores = await stage.leader(FIRST), [node.core for node in stage.world.machines.existing]
    assert leader.core.metadata.current.protocol < HALTS_PROTOCOL_VERSION, "the cluster still admits release 0.3"
    for core in cores:
        core.replica_set.halts.knows_halts = (lambda peer: False) if core.node == old else (lambda peer: peer != old)
    number = await stage.halt(FIRST)
    await stage.isolate(FIRST, on=leader.name)
    for core in cores:
        core.replica_set.halts.knows_halts = lambda peer: True
    return stage.key_in(FIRST), number


async def _restore_and_check(stage: EpisodeContext, key: str, number: int) -> None:
    await stage.housekeep()
    stage.destroy_all()
    stage.remove_cause(number)  # otherwise the operator would hide a lost isolation by repeating it
    await check_isolated(stage, key, number)
