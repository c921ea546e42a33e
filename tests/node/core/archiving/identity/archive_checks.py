"""Runs the checks of an archive's identity, and reads their findings."""

import copy

from cluster.node.admin.status import _archive_progress
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import plan_restore
from cluster.shard.storage.memory import MemoryEngine
from cluster.tools.status.archive_findings import archive_findings
from cluster.tools.status.status import _archive_row
from cluster.v1.admin_pb2 import GetStatusResponse
from tests.node.core.archiving.store import Store, add, started
from tests.node.core.world import World

CHECK_MS = ArchiveConfig(every_ms=100).check_every_ms


def findings(world) -> list[str]:
    """What `moot status` says about the archive."""
    nodes = [(name, _archive_progress(node.core)) for name, node in world.nodes.items() if node.up]
    row = _archive_row([GetStatusResponse(node_id=name, archive=progress) for name, progress in nodes])
    return [each["text"] for each in archive_findings(row)]


def until_complete(store: Store) -> None:
    """Run until the first moment without a finding. The archive must be restorable then."""
    for _ in range(1_000):
        if not findings(store.world):
            plan_restore(Archive(store, store.world.cluster_id.hex()))
            return
        store.run(10)
    raise AssertionError(findings(store.world))


def used() -> tuple:
    world, store, client = started()
    add(client, store, 30)
    store.run(200)
    until_complete(store)
    return world, store


def gone_back(lost: int, **more: object) -> tuple[World, Store]:
    """A cluster that runs from snapshots of its data directories, which lack so many archived commands."""
    world, store, client = started(**more)
    add(client, store, 5)
    until_complete(store)
    snapshots = [(node, copy.deepcopy(node.engine._tables), node.generation) for node in world.nodes.values()]
    add(client, store, lost)
    store.run(300)
    for node, tables, generation in snapshots:
        node.crash(lose_unsynced=False)
        node.engine, node.generation = MemoryEngine(), generation
        node.engine._tables = tables
    world.boot_all()
    return world, store
