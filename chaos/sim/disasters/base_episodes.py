"""Episodes in which a base counts as complete, but a restore needs more than it has. `episodes.py` registers them."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from itertools import count
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.plans.journal import CLIENT
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.traffic import BUNDLE
from chaos.sim.disasters.world import HaltingNode
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId, NodeId, ShardId
from cluster.node.restore.catalog.catalog import sound
from cluster.node.restore.restore import draft_restore, plan_restore
from cluster.shard.archive.names import CODE
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.keys import document_of

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.node.core.archiving.bases import Base

N1, N2, N3 = (NodeId(f"n{number}") for number in range(1, 4))
FIRST, SECOND = ShardId(1), ShardId(2)
BLOCKED_S = 13.0
"""Longer than a base waits for a parked document."""
SPACE = "relic"
DEPLOYMENTS = 24
"""Enough for the system shard to truncate the deployment before them."""


async def rewind_during_base(stage: EpisodeContext) -> None:
    """While a leader saves the checkpoints for a base, it parks a document whose code it cannot load again.

    It discards its cache and replays its log, but remains the leader. Then all nodes are destroyed.
    """
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.complete_archive()
    node = stage.world.nodes[N1]
    assert isinstance(node, HaltingNode), "this is a disaster run"
    core = node.core
    assert core.archiver is not None, "the episode has an archive"
    writer = core.archiver._bases

    def save_slowly(base: Base, now_ms: float) -> None:
        """Take many turns, as a shard with thousands of unsaved documents does."""
        writer._due_ms = now_ms + 1.0

    def run_away_without_code(needs: float) -> None:
        """Evict the compiled programs, and corrupt their bundles."""
        batch = Batch()
        for code_hash in core.programs._programs:
            batch.put(Family.BUNDLES, code_hash, b"corrupt")
        node.disk.write(batch)
        core.programs._programs.clear()
        delattr(writer, "_save")
        delattr(node, "_run_away")
        node._run_away(needs)

    setattr(writer, "_save", save_slowly)  # noqa: B010
    setattr(node, "_run_away", run_away_without_code)  # noqa: B010
    while writer._base is None:
        await stage.write()
    stage.expect_no_loss()
    await stage.run_away(FIRST, until_on=N1)
    await until(lambda: writer._base is None)
    stage.world.archives.exchanged(emptied=False)
    await stage.complete_archive()
    stage.destroy_all()


async def parked_during_base(stage: EpisodeContext) -> None:
    """A document is parked after a base has begun, and stays parked. Another shard on the same node then needs a base."""
    world = stage.world
    await stage.elect(FIRST, N1)
    await stage.elect(SECOND, N1)
    await stage.complete_archive()
    core = world.nodes[N1].core
    assert core.archiver is not None, "the episode has an archive"
    writer, archive = core.archiver._bases, world.stores.archive_of(world.machines.cluster)

    def save_slowly(base: Base, now_ms: float) -> None:
        writer._due_ms = now_ms + 10.0

    setattr(writer, "_save", save_slowly)  # noqa: B010
    while writer._base is None:
        await stage.write(stage.keys_in(FIRST))
    setattr(core.replica_set.aborts, "_decide", lambda *_: None)  # noqa: B010 (as while a former leader is down)
    await stage.run_away(FIRST, until_on=N1)
    await stage.write(stage.keys_in(FIRST)[1:])
    world.nodes[N1].ask(lambda core, _: core.replicas[FIRST].save_some(core.replicas[FIRST].applied, core._turn))
    delattr(writer, "_save")
    before = draft_restore(archive).sources[SECOND].point
    await stage.write([stage.key_in(SECOND)], times=10)
    await asyncio.sleep(BLOCKED_S)
    if draft_restore(archive).sources[SECOND].point == before:
        raise Violation("archives", "a parked document blocks the base of another shard")
    delattr(core.replica_set.aborts, "_decide")
    await stage.write()


async def purge_during_base(stage: EpisodeContext) -> None:
    """A space is deleted while an idle shard writes a base. A restore targets a time before the deletion."""
    world, traffic = stage.world, stage.traffic
    await stage.elect(FIRST, N1)
    await traffic.deploy_space(SPACE, _version(0))
    core = world.nodes[N1].core
    key = next(key for key in map(str, count()) if core.replicas[FIRST].cache.owns(SPACE, key))
    await traffic.insist(Operation(0, Kind.CREATE, SPACE, key, CLIENT, "", b"{}"))
    created = core.replicas[FIRST].applied
    await stage.complete_archive()
    assert core.archiver is not None, "the episode has an archive"
    writer, archive = core.archiver._bases, world.stores.archive_of(world.machines.cluster)
    save = writer._save

    def save_after_purge(base: Base, now_ms: float) -> None:
        if base.name.shard == FIRST and not base.replica.cache.purged.through:
            writer._due_ms = now_ms + 10.0
        else:
            save(base, now_ms)

    setattr(writer, "_save", save_after_purge)  # noqa: B010
    while (slow := writer._base) is None or slow.name.shard != FIRST or slow.saved:
        await stage.write(stage.keys_in(FIRST))
    at_ms = core.replicas[FIRST].time_ms
    await stage.housekeep()
    await traffic.delete_space(SPACE)
    await until(lambda: writer._base is not slow)
    delattr(writer, "_save")
    await stage.ship()
    source = plan_restore(archive, at_ms).sources[FIRST]
    if source.last >= core.replicas[FIRST].cache.purged.through:
        raise Violation("losses", "a restore includes a purge from after its target time")
    if (base := source.base) is not None and base.name.point >= created:
        documents = [document_of(name) for _, records in sound(archive.records(base)) for name, _ in records]
        if DocumentId(SPACE, key) not in documents:
            raise Violation("losses", "a restore silently omits a document that was purged after its target time")


async def old_code_deleted(stage: EpisodeContext) -> None:
    """An idle document has code that its space no longer lists. The nodes restart, and the archive loses all code."""
    world = stage.world
    await stage.traffic.deploy_space(SPACE, _version(0))
    await stage.traffic.insist(Operation(0, Kind.CREATE, SPACE, "idle", CLIENT, "", b"{}"))
    for number in range(DEPLOYMENTS):
        await stage.traffic.deploy_space(SPACE, _version(1 + number % 2))
    await stage.housekeep()
    world.stores.replace()  # so that no archived entry has a copy of the code, as after retention
    stage.restart(N1, N2, N3)
    world.archives.exchanged(emptied=False)
    await stage.complete_archive()
    await stage.ship()
    stage.restart(N1, N2, N3)
    store = world.stores.store.of(world.machines.cluster.hex())
    for name in store.names(CODE):
        store.delete(name)
    world.archives.exchanged(emptied=False)
    await stage.complete_archive()


def _version(number: int) -> bytes:
    return replace(BUNDLE, files=tuple((name, text + b"# version %d\n" % number) for name, text in BUNDLE.files)).encode()
