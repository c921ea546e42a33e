"""Tests for `--before-gaps`, which restores the state before a gap in the archived log and reports the loss."""

from __future__ import annotations

import pytest

from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, DocumentId, ShardId
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.shard.archive.logs import decode_log, encode_log
from cluster.shard.archive.names import BASES, LOGS
from cluster.shard.map.hashing import key_hash
from tests.node.core.archiving.store import Store
from tests.node.core.clients.purses import FULL
from tests.node.core.recoveries import recover
from tests.node.core.replicas.losses import lose as lose_nodes
from tests.node.core.replicas.moved_child import CHILD, PARENT
from tests.node.restore.archives import forget_bases, lose
from tests.node.restore.planning.bank import Bank
from tests.node.restore.split_cluster import (
    HIGH,
    LOW,
    Cluster,
    _one_release_and_no_old_nodes,  # noqa: F401
)

pytestmark = pytest.mark.slow


def gap_after(store: Store, shard: ShardId, last: int) -> None:
    """Remove the entries of a shard that were shipped next after this one."""
    for name in store.names(LOGS):
        pieces = decode_log(name, store.objects[name], "")
        store.objects[name] = encode_log(
            "", 1, [each for each in pieces if (each[0].shard, each[0].first) != (shard, last + 1)]
        )


def test_only_the_shard_with_the_gap_ends_before_it() -> None:
    cluster = Cluster()
    cluster.split()
    cluster.add(8, LOW, HIGH)
    last, until_ms = cluster.last(), cluster.world.wall_ms
    cluster.add(9, LOW, HIGH)
    cluster.add(10, LOW, HIGH)
    assert cluster.plan(before_gaps=True).catalog.before_gaps == {}
    gap_after(cluster.store, PARENT, last)
    with pytest.raises(ArchiveDamaged, match=r"shard 1 is missing entries .* --before-gaps"):
        cluster.plan()
    assert cluster.restored(before_gaps=True) == [[7, 8], [7, 8, 9, 10]]
    assert cluster.plan(before_gaps=True).catalog.before_gaps == {PARENT: pytest.approx(until_ms, abs=500)}


def test_a_child_that_ends_at_its_split_is_not_dated_by_later_entries_in_the_same_log_object() -> None:
    cluster = Cluster()
    cluster.store.refuses = lambda name: True
    cluster.add(8, HIGH)
    cluster.split()
    split_ms = cluster.world.wall_ms
    cluster.store.run(1_000)
    cluster.add(9, LOW, HIGH)
    cluster.store.refuses = lambda name: False
    cluster.store.run(10_000)
    last = cluster.last(CHILD)
    cluster.add(10, HIGH)
    cluster.drop(lambda part: part.shard == CHILD and part.last <= last)
    forget_bases(cluster.store, CHILD)
    assert cluster.restored(before_gaps=True) == [[7, 9], [7, 8]]
    assert cluster.plan(before_gaps=True).catalog.before_gaps[CHILD] <= split_ms


def test_a_split_after_a_gap_is_undone() -> None:
    cluster = Cluster()
    last = cluster.last()
    cluster.add(8, LOW)
    cluster.split()
    cluster.add(9, LOW, HIGH)
    cluster.store.run(500)
    gap_after(cluster.store, PARENT, last)
    forget_bases(cluster.store, CHILD)
    assert cluster.restored(before_gaps=True) == [[7], [7]]
    assert [each.shard for each in cluster.plan(before_gaps=True).others] == [PARENT]


def test_a_parent_gives_up_its_newest_base_if_only_an_older_one_has_the_documents_of_its_child() -> None:
    cluster = Cluster(base_commands=4)
    last = cluster.last()
    cluster.split()
    cluster.add(8, *[LOW] * 4)
    cluster.store.run(500)
    gap_after(cluster.store, PARENT, last)
    forget_bases(cluster.store, CHILD)
    assert PARENT in read_catalog(Archive(cluster.store, "")).sources()[0]
    assert cluster.restored(before_gaps=True) == [[7], [7]]
    assert list(cluster.plan(before_gaps=True).catalog.before_gaps) == [PARENT]


def test_a_child_that_only_its_base_announces_ends_before_its_gap() -> None:
    cluster = Cluster()
    lasts = {shard: cluster.last(shard) for shard in (SYSTEM_SHARD, PARENT)}
    cluster.split()
    cluster.add(8, HIGH)
    last = cluster.last(CHILD)
    cluster.add(9, HIGH)
    cluster.add(10, HIGH)
    for shard, kept in lasts.items():
        cluster.lose_after(shard, kept)
    gap_after(cluster.store, CHILD, last)
    assert cluster.restored(before_gaps=True, latest=True) == [[7], [7, 8]]


def test_a_child_with_a_base_stays_if_its_split_follows_a_gap() -> None:
    cluster = Cluster()
    last = cluster.last(PARENT)
    cluster.add(8, HIGH)
    cluster.add(9, HIGH)
    cluster.split()
    cluster.add(10, HIGH)
    gap_after(cluster.store, PARENT, last)
    assert cluster.restored(before_gaps=True, latest=True) == [[7], [7, 8, 9, 10]]
    assert cluster.restored(before_gaps=True) == [[7], [7]]


@pytest.mark.parametrize("missing", ["gap", "tail"])
def test_the_latest_state_has_the_newest_base_of_a_parent_whose_child_needs_an_older_one(missing: str) -> None:
    cluster = Cluster(base_commands=4)
    last = cluster.last()
    cluster.split()
    cluster.add(8, *[LOW] * 4)
    cluster.store.run(500)
    (gap_after if missing == "gap" else lose)(cluster.store, PARENT, last)
    forget_bases(cluster.store, CHILD)
    state = [[7, 8, 8, 8, 8] if missing == "gap" else [7, 8, 8], [7]]  # the last two commands follow the base
    assert cluster.restored(before_gaps=True, latest=True) == state
    assert list(cluster.plan(before_gaps=True, latest=True).catalog.before_gaps) == [CHILD]
    if missing == "tail":
        assert cluster.restored(latest=True) == state
        assert [(row.shard, row.in_latest) for row in cluster.plan().left_out] == [(PARENT, True)]


def test_a_child_from_an_older_base_omits_what_its_parent_has_erased_since() -> None:
    cluster = Cluster(base_commands=8)
    last = cluster.last()
    cluster.store.refuses = lambda name: name.startswith(BASES)
    cluster.erase(LOW)
    cluster.erase(HIGH, history=False)
    cluster.split()
    cluster.store.refuses = lambda name: False
    cluster.add(8, *[LOW] * 8)
    cluster.store.run(10_000)
    lose(cluster.store, PARENT, last)
    forget_bases(cluster.store, CHILD)
    plan = cluster.plan(latest=True)
    assert plan.sources[CHILD].last == last < plan.sources[PARENT].last
    assert [plan.omits(DocumentId("tally", key)) for key in (LOW, HIGH)] == [False, True]


def test_a_lone_base_stays_if_an_ancestor_covers_the_range_after_it() -> None:
    cluster = Cluster(base_commands=4)
    lose_nodes(cluster.world, "n1", "n3")
    recover(cluster.world, "n1", "n3")
    cluster.store.refuses = lambda name: name.startswith(BASES)
    cluster.store.run(2_000)
    cluster.add(8, HIGH)
    cluster.split(at=key_hash("tally", HIGH) + 1)
    cluster.split()
    cluster.store.refuses = lambda name: False
    cluster.add(9, *[LOW] * 4)
    cluster.store.run(10_000)
    _, _, last = cluster.plan().others
    forget_bases(cluster.store, last.shard)
    cluster.drop(lambda part: part.timeline and part.shard != SYSTEM_SHARD)
    assert cluster.restored(latest=True) == [[7, 9, 9, 9, 9], [7, 8]]


def test_a_payment_from_a_gap_does_not_arrive() -> None:
    bank = Bank()
    a, b = bank.a, bank.b
    last = bank.open(a, b).archived(a)
    bank.pay(a, b)
    bank.archived(a)
    bank.pay(a, b)
    bank.archived(a)
    gap_after(bank.store, bank.shard_of(a), last)
    assert bank.restored(before_gaps=True).coins(a, b) == [FULL, FULL]


def test_the_system_shard_ends_before_its_gap() -> None:
    cluster = Cluster()
    last = cluster.last(SYSTEM_SHARD)
    cluster.split()
    cluster.split(PARENT, 1)
    cluster.add(8, LOW, HIGH)
    gap_after(cluster.store, SYSTEM_SHARD, last)
    assert cluster.restored(before_gaps=True) == [[7, 8], [7, 8]]
    assert list(cluster.plan(before_gaps=True).catalog.before_gaps) == [SYSTEM_SHARD]
