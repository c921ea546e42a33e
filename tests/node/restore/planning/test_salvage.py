"""Tests the last resort of `--before-gaps`."""

from __future__ import annotations

import pytest

from cluster.cli.backup.commands import _row
from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, DocumentId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.shard.archive.names import ERASED
from cluster.shard.map.hashing import key_hash
from tests.node.core.archiving.store import Store
from tests.node.core.recoveries import recover
from tests.node.core.replicas.losses import lose as lose_nodes
from tests.node.core.replicas.moved_child import AT, CHILD, PARENT
from tests.node.restore.archives import forget_bases
from tests.node.restore.restored import restored
from tests.node.restore.split_cluster import (
    HIGH,
    LOW,
    MIDDLE,
    Cluster,
    _one_release_and_no_old_nodes,  # noqa: F401
)

pytestmark = pytest.mark.slow


def only_in_abandoned_child(*erased: str) -> Cluster:
    """A recovery abandons the child. The parent splits HIGH off again, and neither that split nor its child is archived."""
    cluster = Cluster(base_commands=8)
    system = cluster.last(SYSTEM_SHARD)
    cluster.isolate("n2")
    cluster.world.tell_system_at("n1", "split", {"shard": PARENT, "at": AT})
    cluster.store.run(2_000)
    lose_nodes(cluster.world, "n1", "n3")
    recover(cluster.world, "n1", "n3", dated=True)
    cluster.store.run(2_000)
    for key in erased:
        cluster.erase(key)
    cluster.split(at=key_hash("tally", HIGH))
    plan = cluster.plan()
    lost, last = plan.others[-1].shard, plan.sources[PARENT].last
    cluster.add(8, *[LOW] * 8)
    cluster.store.run(1_500)
    cluster.split()
    cluster.erase(MIDDLE)
    for base, end, _ in cluster.store.bases(PARENT):
        if base.timeline and end.end != key_hash("tally", HIGH):
            del cluster.store.objects[base.end]
    forget_bases(cluster.store, lost)
    cluster.lose_after(SYSTEM_SHARD, system)
    cluster.drop(lambda part: part.shard == lost or (part.timeline and part.shard == SYSTEM_SHARD))
    cluster.drop(lambda part: part.timeline and part.shard == PARENT and part.last <= last)
    return cluster


def test_an_abandoned_child_supplies_a_range_that_has_no_other_source() -> None:
    cluster = only_in_abandoned_child()
    with pytest.raises(ArchiveDamaged, match=r"no source for the hashes .*; add --before-gaps"):
        cluster.plan(latest=True)
    plan = cluster.plan(latest=True, before_gaps=True)
    assert plan.unverified[0].startswith("as a last resort")
    assert list(plan.catalog.before_gaps) == [plan.others[-1].shard]
    assert plan.sources[plan.others[-1].shard].base.name.shard == CHILD
    assert not plan.erased
    assert cluster.restored(before_gaps=True)[1] == [7]
    world = restored(cluster.store, latest=True, before_gaps=True, core=CoreConfig(archive=ArchiveConfig(every_ms=100)))
    cluster.store = Store(world)
    cluster.store.run(8_000)
    assert cluster.restored() == [[7, *[8] * 8], [7]], "the restored cluster can be restored in turn"
    assert not cluster.plan().left_out


def test_a_shard_with_a_new_id_is_not_reported_as_missing() -> None:
    plan = only_in_abandoned_child().plan(latest=True, before_gaps=True)
    assert not plan.catalog.timelines.of(plan.others[-1].shard), "the archive does not know the ID"
    row = _row("", plan.catalog, plan)
    assert (row["shards"], row["missing"]) == (len(plan.shard_map.shards), [])


def test_an_abandoned_child_does_not_bring_back_what_another_shard_has_erased() -> None:
    cluster = only_in_abandoned_child(HIGH)
    assert len(cluster.store.names(ERASED)) == 2
    plan = cluster.plan(latest=True, before_gaps=True)
    assert plan.unverified[0].startswith("as a last resort")
    assert [key for key in (LOW, MIDDLE, HIGH) if plan.omits(DocumentId("tally", key))] == [HIGH]


def test_a_range_that_no_source_covers_is_rejected_without_advice() -> None:
    cluster = only_in_abandoned_child()
    for base, _, _ in [*cluster.store.bases(PARENT), *cluster.store.bases(CHILD)]:
        if not base.timeline:
            del cluster.store.objects[base.end]
    cluster.drop(lambda part: part.shard != SYSTEM_SHARD and not part.timeline)
    for before_gaps in (False, True):
        with pytest.raises(ArchiveDamaged, match=r"no source for the hashes \S+$"):
            cluster.plan(before_gaps=before_gaps)
