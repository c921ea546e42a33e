"""Tests that retention deletes the shard whose split a recovery has lost, and that no restore in the period changes."""

import pytest

from cluster.node.archive.retention import judge_objects
from cluster.node.core.archiving.identity.known_timelines import KnownHistory
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import plan_restore
from cluster.shard.archive.logs import decode_log
from cluster.shard.archive.names import BASES, DAY_MS, ERASED, LOGS
from tests.node.core.recoveries import recover
from tests.node.core.replicas.losses import lose
from tests.node.core.replicas.moved_child import CHILD
from tests.node.restore.catalog.buckets import Folder
from tests.node.restore.split_cluster import HIGH, LOW, Cluster, _one_release_and_no_old_nodes  # noqa: F401

pytestmark = pytest.mark.slow

KEPT = 2


def objects_of_child(folder: Folder) -> set[str]:
    logs = [
        name for name in folder.names(LOGS) for part, runs in decode_log(name, folder.read(name), "") if part.shard == CHILD
    ]
    return {*logs, *folder.names(f"{BASES}{CHILD:05d}"), *folder.names(f"{ERASED}{CHILD:05d}")}


def test_an_abandoned_shard_expires_and_no_deletion_changes_a_restore() -> None:
    cluster = Cluster(base_commands=2)
    world = cluster.world
    cluster.isolate("n1")
    cluster.split()
    cluster.add(8, HIGH)
    cluster.erase(HIGH)
    lose(world, "n2", "n3")
    recover(world, "n2", "n3", dated=True)
    cluster.store.run(2_000)

    core = world.nodes["n1"].core
    for day in range(1, KEPT + 4):
        world.set_clocks(day * DAY_MS)
        cluster.store.run(500)
        cluster.add(day, LOW, HIGH, at="n1")
        cluster.store.run(1_500)
    now_ms = world.wall_ms + day * DAY_MS
    restorable = [(each.id, each.raft.configuration.lineage.timeline) for each in core.replicas.values()]
    known = KnownHistory.of(core.routing.map.state, core.metadata.current, restorable)

    folder = Folder()
    folder.objects = cluster.store.objects
    assert {name.partition("/")[0] + "/" for name in objects_of_child(folder)} == {BASES, LOGS, ERASED}

    def restores() -> list[object]:
        plans = [plan_restore(Archive(folder, ""), now_ms - days * DAY_MS) for days in range(KEPT + 1)]
        return [([plan.sources[each].last for each in plan.catalog.mapped], plan.left_out, plan.hidden) for plan in plans]

    before = restores()
    of_child = objects_of_child(folder)
    for name, is_outdated in judge_objects(folder, "", KEPT, now_ms, known):
        if is_outdated:
            del folder.objects[name]
            if name in of_child:
                assert restores() == before, name
    assert objects_of_child(folder) == set()
    assert restores() == before
    assert cluster.restored() == [[7, *range(1, day + 1)]] * 2
