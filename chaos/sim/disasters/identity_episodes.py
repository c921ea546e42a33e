"""Episodes in which the archive belongs to another cluster, or has diverged from this one. `episodes.py` registers them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from chaos.checkers.violation import Violation
from chaos.plans.journal import CLIENT
from chaos.sim import divergence
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.traffic import KEYS
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.archive.names import BASES, LOGS, PACKS, node_name
from cluster.shard.archive.objects import seal
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.document import packs_of
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.tools.status.status import overview_data

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3, N4 = (NodeId(f"n{number}") for number in range(1, 5))
FIRST = ShardId(1)
LOST_COMMANDS = 40
OFFLOAD_ROUNDS = 5
REMEDY = "set a different `archive`"


async def old_directories(stage: EpisodeContext) -> None:
    """All data directories are rolled back to snapshots of the running nodes. The new log then grows past the archived one."""
    world = stage.world
    await stage.traffic.deploy_space(divergence.SPACE, divergence.BUNDLE)
    await stage.complete_archive()
    snapshots = [(node.disk.copied(), node.generation) for node in world.machines.existing]
    for key in "abc":  # not journal documents, whose checker would report this deliberate loss
        await stage.traffic.insist(Operation(0, Kind.CREATE, divergence.SPACE, key, CLIENT, "", b"{}"))
    await stage.ship()
    before = await _go_back(stage, snapshots)
    await stage.write(["a"], times=6)
    stage.restart(N1, N2, N3)
    await _check_and_follow_remedy(stage, before)


async def directories_before_split(stage: EpisodeContext) -> None:
    """All data directories are rolled back to before a split. The archive's newest objects have only the child's commands."""
    world = stage.world
    await stage.traffic.deploy_space(divergence.SPACE, divergence.BUNDLE)
    for shard in (SYSTEM_SHARD, FIRST):
        await stage.elect(shard, N1)
    await stage.complete_archive()
    await stage.ship()
    snapshots = [(node.disk.copied(), node.generation) for node in world.machines.existing]
    child = await stage.split(FIRST, key_hash(divergence.SPACE, "a"))
    await stage.elect(child, N1)
    await stage.ship()
    await stage.traffic.insist(Operation(0, Kind.CREATE, divergence.SPACE, "a", CLIENT, "", b"{}"))
    await stage.ship()
    await _check_and_follow_remedy(stage, await _go_back(stage, snapshots))
    await stage.split(FIRST, key_hash(divergence.SPACE, "b"))  # reuses the ID of the lost child


async def leader_with_own_archive(stage: EpisodeContext) -> None:
    """The leader restarts with a different object store than the other nodes, while documents become cold."""
    stores = stage.world.stores
    stage.stall_uploads(N1, N2, N3, prefix=PACKS)  # nothing is offloaded to the shared store
    await stage.write()
    shared = stores.bucket, stores.store
    stores.replace()
    own = stores.bucket.objects
    stage.restart(N1)
    await until(lambda: stage.world.nodes[N1].up)
    stores.bucket, stores.store = shared
    stage.resume_uploads(N1)
    for _ in range(OFFLOAD_ROUNDS):
        await stage.elect(FIRST, N1)
        await stage.write(KEYS[:1])  # a document is cold once a later base is old enough
        await stage.housekeep()
    replica = stage.world.nodes[N2].core.replicas[FIRST]
    needed = packs_of([body for _, body in replica.stored.read(replica.cache.generation, b"", 1 << 30)])
    if hidden := needed.intersection(path.partition("/")[2] for path in own):
        raise Violation("losses", f"{N2} has replaced a document by a stub, and only the store of {N1} has {min(hidden)}")
    stage.resume_uploads(N2, N3)
    stage.restart(N1)


async def foreign_archive(stage: EpisodeContext) -> None:
    """The data directories are rolled back. The nodes report the mismatch, and lose their majority before the operator acts."""
    await _lose_majority_of_second_history(stage, unreadable=())


async def unread_foreign_archive(stage: EpisodeContext) -> None:
    """Like `foreign_archive`, but only the operator can read the archive, so no node detects the mismatch."""
    await _lose_majority_of_second_history(stage, unreadable=(LOGS,))


async def foreign_archive_lost_log(stage: EpisodeContext) -> None:
    """Like `unread_foreign_archive`, but the only replica that differs from the archive is stopped: its vote is unreadable."""
    await _lose_majority_of_second_history(stage, unreadable=(LOGS,), loses_log=True)


async def _lose_majority_of_second_history(
    stage: EpisodeContext, unreadable: tuple[str, ...], *, loses_log: bool = False
) -> None:
    """Roll back all data directories, then destroy a majority and recover.

    The archive is emptied and refilled before the rollback, so the archived log begins after the end of the survivor's log.

    unreadable: the prefixes of the objects that no node can read.
    """
    world = stage.world
    await stage.traffic.deploy_space(divergence.SPACE, divergence.BUNDLE)
    await stage.complete_archive()
    snapshots = [(node.disk.copied(), node.generation) for node in world.machines.existing]
    for number in range(LOST_COMMANDS):
        await stage.traffic.insist(Operation(0, Kind.CREATE, divergence.SPACE, f"lost{number}", CLIENT, "", b"{}"))
    stage.restart(N1, N2, N3)  # the term before the rollback must be at least as high as the term after it
    await stage.elect(FIRST, N2)
    await stage.elect(FIRST, N3)
    await stage.elect(FIRST, N1)
    world.stores.bucket.objects.clear()
    world.archives.exchanged(emptied=True)
    await stage.complete_archive()
    world.stores.unreadable = unreadable
    await _go_back(stage, snapshots)
    await stage.write([stage.key_in(FIRST)], times=2)
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy(N2, N3)
    if loses_log:
        node, vote = world.nodes[N1], keys.shard_meta(FIRST, keys.SHARD_HARD_STATE)
        node.kill(1.0)
        node.disk.flip_bit(Family.META, world.streams.named("disasters/damage"), [vote])
        node.restart()
    await stage.recover()
    world.stores.unreadable = ()
    await _replace_archive(stage)


async def _go_back(stage: EpisodeContext, snapshots: list[tuple[Any, int]]) -> set[str]:
    """Restart all nodes from these disks and generations.

    Return the names of the logs and bases archived before the restart.
    """
    nodes = stage.world.machines.existing
    for node in nodes:
        node.kill(1.0)
    await stage.ship()
    before = _history(stage)
    for node, snapshot in zip(nodes, snapshots, strict=True):
        node.disk, node.generation = snapshot
    stage.world.owners.rolled_back()
    stage.world.archives.is_foreign = True
    stage.restart(N1, N2, N3)
    return before


async def second_cluster(stage: EpisodeContext) -> None:
    """The archive belongs to an earlier cluster with the same settings. A node joins under a name that cluster never used."""
    world = stage.world
    cluster = world.machines.cluster.hex()
    store = world.stores.store.of(cluster)
    await stage.complete_archive()
    for name in (N1, N2, N3):
        world.nodes[name].kill(1.0)
    await stage.ship()
    for name in (N1, N2, N3):
        store.delete(node_name(name))
        store.create(node_name(name), seal(cluster, 0, f"earlier {name}".encode(), []))
    world.archives.is_foreign = True
    before = _history(stage)
    stage.restart(N1, N2, N3)
    await stage.write(["a"])
    await world.machines.add()
    await stage.move(FIRST, N3, N4)
    await stage.elect(FIRST, N4)
    await _check_and_follow_remedy(stage, before)


async def _check_and_follow_remedy(stage: EpisodeContext, before: set[str]) -> None:
    """Check that the cluster uploads nothing and that `moot status` reports the mismatch. Then configure another archive."""
    world = stage.world
    await stage.write(["a"])
    await stage.ship()
    if added := _history(stage) - before:
        raise Violation("archives", f"{min(added)} was added to the archive of another history")
    status = await overview_data(world.machines.routes)
    if not any(REMEDY in each["text"] for each in status["findings"]):
        raise Violation("repairs", "`moot status` does not report that the archive holds another history")
    await _replace_archive(stage)


async def _replace_archive(stage: EpisodeContext) -> None:
    world = stage.world
    world.stores.replace()
    stage.restart(*[node.name for node in world.machines.existing])
    world.archives.exchanged(emptied=False)
    await stage.complete_archive()


def _history(stage: EpisodeContext) -> set[str]:
    store = stage.world.stores.store.of(stage.world.machines.cluster.hex())
    return {*store.names(LOGS), *store.names(BASES)}


async def restored_node_lost(stage: EpisodeContext) -> None:
    """A restored cluster loses its first node before it has archived anything, and before a second node has a replica."""
    machines = stage.world.machines
    await stage.write()
    await stage.complete_archive()
    stage.destroy_all()
    stage.stall_uploads(N4)
    await stage.let_operator_work(lambda: len(machines.existing) > 1)
    restored, joined = machines.existing[:2]
    await until(lambda: joined.up, every_s=0.001)
    stage.destroy(restored.name)
