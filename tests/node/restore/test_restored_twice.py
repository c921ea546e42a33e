"""Tests a restore of a restored cluster that was lost while it was archiving the log that it had been restored from."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import pytest

from cluster.cli.backup.plan import cut_fields
from cluster.errors import ArchiveDamaged
from cluster.foundation.session.operations import Kind
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.restore import restore
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.planning.metadata import restored_metadata
from cluster.node.restore.restore import plan_restore
from cluster.shard.archive.names import BASES
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.node.core.archiving.store import Store, started
from tests.node.restore.archives import lose
from tests.node.restore.restored import restored

pytestmark = pytest.mark.slow


def _from_earlier(*arguments: Any, **options: Any) -> ClusterMetadata:
    now, shard_map, sources, node, _, now_ms = arguments
    return restored_metadata(now, shard_map, sources, node, "earlier", now_ms, **options)


def test_a_restore_reports_an_end_before_the_earlier_restore(monkeypatch: pytest.MonkeyPatch) -> None:
    world, first, client = started()
    key = max("abcdefgh", key=world.shard_of)
    shard = world.shard_of(key)
    first.refuses = lambda name: name.startswith(BASES)
    client.insist(Kind.CREATE, key)
    for _ in range(300):
        assert client.insist(Kind.SEND, key, "add", {"amount": 1}).failure is None
        first.run(10)
    first.run(1_000)
    whole = plan_restore(Archive(first, "")).sources[shard]
    assert whole.base is None

    monkeypatch.setattr("cluster.node.core.archiving.logs.READ_BYTES", 500)  # stands in for a log of many objects
    # Simulated clusters have an empty ID.
    monkeypatch.setattr(restore, "restored_metadata", _from_earlier)
    second = Store(restored(first, core=CoreConfig(archive=ArchiveConfig(every_ms=100, object_bytes=500))))
    second.run(5_000)
    # The shard's base is not finished. Its turn comes last if it is still replaying when the other bases begin.
    uploads = [each for each in second.objects.items() if not each[0].startswith(f"{BASES}{shard:05d}")]
    short = 0
    for count in range(1, len(uploads) + 1):  # the cluster is lost after this many uploads
        second.objects = dict(uploads[:count])
        with suppress(ArchiveDamaged):
            plan = plan_restore(Archive(second, ""))
            is_short = plan.sources[shard].last < whole.last
            assert (shard in plan.catalog.before_gaps) == is_short
            assert not is_short or cut_fields(plan)["earlier_clusters"] == ["earlier"]
            short += is_short
    assert short
    assert not any(cut_fields(plan).values())


def test_a_restore_reports_a_child_that_ends_at_its_split() -> None:
    world, first, client = started()
    first.refuses = lambda name: name.startswith(BASES)
    key = "a"
    parent = world.shard_of(key)
    client.insist(Kind.CREATE, key)
    world.tell_system("split", {"shard": parent, "at": key_hash("tally", key)})
    first.run(2_000)
    child = world.shard_of(key)
    assert child != parent
    assert client.insist(Kind.SEND, key, "add", {"amount": 1}).failure is None
    first.run(1_000)

    second = Store(restored(first, core=CoreConfig(archive=ArchiveConfig(every_ms=100))))
    second.run(5_000)
    for name in second.names(f"{BASES}{parent:05d}") + second.names(f"{BASES}{child:05d}"):
        del second.objects[name]
    assert not plan_restore(Archive(second, "")).catalog.before_gaps
    lose(second, child, 0)
    assert child in plan_restore(Archive(second, ""), latest=True).catalog.before_gaps
