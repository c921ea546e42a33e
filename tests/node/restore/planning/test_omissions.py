"""Tests which evidence lets the audit of a plan excuse an archived command, and the report of erased histories."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.errors import ArchiveDamaged
from cluster.node.restore import restore
from cluster.shard.archive.bases import encode_end
from cluster.shard.archive.logs import decode_log, encode_log
from cluster.shard.archive.names import BASES, LOGS, parse_base_name
from tests.node.core.recoveries import recover
from tests.node.core.replicas.losses import lose as lose_nodes
from tests.node.core.replicas.moved_child import AT, CHILD, PARENT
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


@pytest.mark.parametrize("is_committed", [True, False])
def test_a_base_is_reported_if_the_survivor_had_other_entries_at_its_indexes(is_committed: bool) -> None:
    cluster = Cluster(base_commands=1)
    store = cluster.store
    logged = cluster.last()
    cluster.add(8, LOW)
    store.run(1_500)
    base, end, _ = max(store.bases(PARENT), key=lambda each: each[0].point)
    assert base.point > logged
    at_ms = cluster.world.wall_ms
    store.run(2_000)
    lose_nodes(cluster.world, "n2", "n3")
    recover(cluster.world, "n2", "n3", dated=True)
    store.run(3_000)

    # Only the base has the last command of the first timeline, and the survivor does not know whether its own is committed.
    cluster.drop(lambda part: part.shard == PARENT and not part.timeline and part.last > logged)
    for name in store.names(LOGS):
        pieces = decode_log(name, store.objects[name], "")
        pieces = [(replace(part, inherited=logged) if part.shard == PARENT else part, runs) for part, runs in pieces]
        store.objects[name] = encode_log("", 1, pieces)
    term = end.term if is_committed else end.term + 1
    store.objects[base.end] = encode_end("", 1, base, replace(end, term=term, now_ms=at_ms + 1))

    plan = cluster.plan(at_ms=at_ms, before_gaps=True)
    assert (PARENT in plan.catalog.before_gaps) != is_committed


def test_a_corrupt_base_of_a_later_child_needs_consent_if_an_abandoned_child_replaces_it() -> None:
    cluster = Cluster()
    store = cluster.store
    cluster.isolate("n1")
    cluster.split()
    cluster.add(8, HIGH)
    lose_nodes(cluster.world, "n2", "n3")
    recover(cluster.world, "n2", "n3", dated=True)
    store.run(3_000)
    at_ms = cluster.world.wall_ms
    store.run(300)
    cluster.add(9, LOW, at="n1")
    before_split = cluster.world.nodes["n1"].core.replicas[PARENT].applied
    cluster.world.tell_system_at("n1", "split", {"shard": PARENT, "at": AT - 1})
    store.run(2_000)

    cluster.drop(lambda part: part.shard == PARENT and part.timeline and part.last < before_split)
    for base, _, _ in store.bases(PARENT):
        if base.timeline:
            del store.objects[base.end]
    (newest,) = {base.end for base in map(parse_base_name, store.names(BASES)) if base.shard > CHILD}
    store.objects[newest] = store.objects[newest][:-5]

    with pytest.raises(ArchiveDamaged, match="--skip-unreadable"):
        cluster.plan(before_gaps=True)
    plan = cluster.plan(before_gaps=True, skip_unreadable=True)
    assert [each.shard for each in plan.others] == [PARENT, CHILD]
    assert list(plan.hidden.values()) == [newest]
    assert not cluster.plan(at_ms=at_ms, before_gaps=True).hidden
