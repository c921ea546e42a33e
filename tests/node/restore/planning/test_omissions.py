"""Tests which evidence lets the audit of a plan excuse an archived command, and the report of erased histories."""

from __future__ import annotations

import pytest

from cluster.node.restore import restore
from tests.node.core.recoveries import recover
from tests.node.core.replicas.losses import lose as lose_nodes
from tests.node.core.replicas.moved_child import CHILD, PARENT
from tests.node.restore.archives import forget_bases
from tests.node.restore.split_cluster import (
    HIGH,
    LOW,
    Cluster,
    _one_release_and_no_old_nodes,  # noqa: F401
)

pytestmark = pytest.mark.slow


def test_a_recovery_excuses_commands_only_for_hashes_that_it_provably_owned() -> None:
    cluster = Cluster()
    cluster.isolate("n1")
    cluster.split()
    cluster.add(8, HIGH)
    lose_nodes(cluster.world, "n2", "n3")
    recover(cluster.world, "n2", "n3", dated=True)
    cluster.store.run(3_000)
    assert not cluster.plan().left_out
    for base, _, _ in cluster.store.bases(PARENT):
        if base.timeline:
            del cluster.store.objects[base.end]
    assert [(row.shard, row.commands) for row in cluster.plan().left_out] == [(CHILD, 1)]


def test_a_gap_covers_no_command_from_before_its_time(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster()
    cluster.add(8, LOW)
    missing = cluster.last()
    cluster.add(9, LOW)
    cluster.drop(lambda part: part.shard == PARENT and part.first <= missing <= part.last)
    assert not cluster.plan(before_gaps=True).left_out
    monkeypatch.setattr(restore, "early_ends", lambda *arguments: {PARENT: cluster.world.wall_ms})
    assert [(row.shard, row.commands) for row in cluster.plan(before_gaps=True).left_out] == [(PARENT, 1)]


def test_a_history_erasure_that_only_a_child_lacks_is_reported() -> None:
    cluster = Cluster(base_commands=8)
    cluster.store.run(1_500)
    first = cluster.last()
    cluster.add(8, LOW)
    missing = cluster.last()
    cluster.erase(HIGH)
    cluster.erase(LOW)
    cluster.split()
    split = cluster.last()
    cluster.add(9, *[LOW] * 8)
    cluster.store.run(1_500)
    forget_bases(cluster.store, CHILD)
    for base, _, _ in cluster.store.bases(PARENT):
        if first < base.point < split:
            del cluster.store.objects[base.end]
    cluster.drop(lambda part: part.shard == PARENT and part.first <= missing <= part.last)
    erased = cluster.plan(latest=True, before_gaps=True).erased
    assert (len(erased), len(erased.histories)) == (1, 1)
