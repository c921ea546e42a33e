"""Tests that a restore follows one lineage through recoveries and splits, and starts epochs that were never used before."""

from dataclasses import replace

import pytest

from cluster.errors import ArchiveDamaged, InvalidRequest
from cluster.foundation.session.operations import Kind
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.node.restore.planning.gaps import end_system_before_gap
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MIN
from cluster.raft.lineage import UNFORKED, Lineage
from cluster.raft.messages import Configuration
from cluster.shard.archive.names import BASES, CODE, LOGS, NODES
from cluster.shard.archive.objects import MAGIC
from cluster.shard.archive_progress import ArchiveProgress
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Split
from cluster.shard.model.entries import SplitEntry, encode_split
from tests.node.core.archiving.store import add, shard_of, started
from tests.node.core.recoveries import planned, recover
from tests.node.restore.catalog.buckets import CLUSTER, DAY_MS, NOON_MS, Bucket
from tests.node.restore.restored import NODE, record, restored

FIRST, SECOND = NOON_MS // 1000 + 100, NOON_MS // 1000 + 2 * DAY_MS // 1000
"""Timelines that began on day 0 and on day 2."""


def log(bucket: Bucket, first: int, last: int, lineage: Lineage = UNFORKED, shard: int = 1, **more) -> None:
    bucket.log(first, last, shard, lineage.forks, timelines=lineage.timelines, **more)


def split(bucket: Bucket, index: int, lineage: Lineage = UNFORKED, voters: tuple[int, ...] = (1,), child: int = 2) -> None:
    members = Configuration(voters, recovered=lineage.forks, lines=lineage.timelines)
    log(
        bucket,
        index,
        index,
        lineage,
        payload=encode_split(SplitEntry(1, Split(1, HASH_SPACE // 2, child), HASH_SPACE, members)),
    )


def path(source) -> list[tuple[int, int, int, int]]:
    return [(each.shard, each.timeline, each.first, each.last) for each in source.entries]


def test_the_parent_timeline_fills_no_gap_from_the_fork_on() -> None:
    bucket, lineage = Bucket(), UNFORKED.with_fork(25, FIRST)
    log(bucket, 1, 60)
    log(bucket, 26, 40, lineage)
    assert bucket.missing() == "shard 1 is missing entries 1 to 25"
    log(bucket, 25, 25, lineage)
    assert path(bucket.source()) == [(1, 0, 1, 24), (1, FIRST, 25, 25), (1, FIRST, 26, 40)]


def test_two_timelines_with_one_parent_never_mix() -> None:
    bucket = Bucket()
    log(bucket, 1, 30)
    log(bucket, 5, 50, UNFORKED.with_fork(10, FIRST))
    log(bucket, 20, 22, UNFORKED.with_fork(20, SECOND))
    assert path(bucket.source()) == [(1, 0, 1, 19), (1, SECOND, 20, 22)]


def test_a_time_in_an_abandoned_timeline_is_restored_from_that_timeline() -> None:
    bucket = Bucket()
    log(bucket, 1, 30)
    log(bucket, 25, 40, UNFORKED.with_fork(25, FIRST), day=1)
    log(bucket, 10, 10, UNFORKED.with_fork(10, SECOND), payload=b"", day=2)
    catalog = read_catalog(Archive(bucket, CLUSTER), at_ms=NOON_MS + DAY_MS)
    catalog = catalog.before_recoveries([(1, 9)])
    assert path(catalog.sources()[0][1]) == [(1, 0, 1, 24), (1, FIRST, 25, 40)]


@pytest.mark.parametrize(
    ("first", "last", "term", "expected"),
    [
        pytest.param(1, 9, 1, [(1, 0, 1, 20)], id="shorter"),
        pytest.param(5, 24, 1, [(1, 0, 1, 20), (1, 0, 21, 24)], id="longer"),
        pytest.param(21, 24, 2, [(1, 0, 1, 20), (1, 0, 21, 24)], id="adjacent"),
        pytest.param(5, 24, 2, [(1, 0, 1, 20)], id="of another term"),
    ],
)
def test_a_timeline_that_ends_before_its_fork_can_only_continue_its_parent(first: int, last: int, term: int, expected) -> None:
    bucket = Bucket()
    log(bucket, 1, 20)
    log(bucket, first, last, UNFORKED.with_fork(30, FIRST), term=term)
    source = bucket.source()
    assert (path(source), source.lineage, source.last) == (expected, UNFORKED, expected[-1][-1])
    runs = Archive(bucket, CLUSTER).entries(source.entries[-1])
    assert runs[-1].last_index == source.last
    assert bucket.catalog().highest_timeline == FIRST


def test_a_gap_before_the_entries_of_a_timeline_that_ends_before_its_fork_is_reported() -> None:
    bucket = Bucket()
    log(bucket, 1, 20)
    log(bucket, 23, 24, UNFORKED.with_fork(30, FIRST))
    assert bucket.missing() == "shard 1 is missing entries 21 to 22"


def test_a_timeline_that_ends_before_its_fork_does_not_hide_a_parent_that_ended_days_before() -> None:
    bucket = Bucket()
    log(bucket, 1, 20)
    for day in (4, 5, 6):
        log(bucket, 1, 3, shard=0, day=day)
        log(bucket, 1, 9, UNFORKED.with_fork(21, FIRST), day=day, payload=b"")
    assert path(bucket.source()) == [(1, 0, 1, 20)]


def test_a_timeline_that_ends_before_its_fork_does_not_hide_one_that_has_begun() -> None:
    bucket = Bucket()
    log(bucket, 1, 20)
    log(bucket, 21, 22, UNFORKED.with_fork(21, FIRST))
    log(bucket, 1, 25, UNFORKED.with_fork(30, SECOND))
    assert path(bucket.source()) == [(1, 0, 1, 20), (1, FIRST, 21, 22)]


@pytest.mark.parametrize(
    ("shipped", "parent", "is_base"),
    [
        pytest.param(24, UNFORKED, True, id="a sibling's base"),
        pytest.param(24, UNFORKED, False, id="a sibling's log after a gap"),
        pytest.param(9, UNFORKED.with_fork(30, FIRST), True, id="a descendant's base"),
    ],
)
def test_a_partly_archived_second_recovery_keeps_the_state_before_it(shipped: int, parent: Lineage, is_base: bool) -> None:
    bucket, second = Bucket(), parent.with_fork(35, SECOND)
    log(bucket, 1, 20)
    log(bucket, 5, shipped, UNFORKED.with_fork(30, FIRST))
    before = bucket.source()
    if is_base:
        bucket.base(40, 40, recovered=second.forks, timelines=second.timelines)
    else:
        log(bucket, 40, 41, second)
    catalog = bucket.catalog()
    catalog = catalog.without_timelines([(1, SECOND)])
    assert catalog.sources()[0][1] == before


@pytest.mark.parametrize(
    ("first", "last", "lineage"),
    [
        pytest.param(33, 40, UNFORKED.with_fork(30, FIRST), id="after the fork"),
        pytest.param(27, 40, UNFORKED.with_fork(30, FIRST), id="before the fork"),
        pytest.param(41, 40, UNFORKED.with_fork(30, FIRST), id="without entries"),
        pytest.param(33, 40, UNFORKED.with_fork(30, FIRST).with_fork(35, SECOND), id="in a descendant"),
    ],
)
def test_a_stranded_timeline_that_resumes_after_a_gap_keeps_the_state_before_it(
    first: int, last: int, lineage: Lineage
) -> None:
    bucket = Bucket()
    log(bucket, 1, 20, shard=0)
    log(bucket, 5, 24, UNFORKED.with_fork(30, FIRST), shard=0)
    before = bucket.source(0)
    log(bucket, first, last, lineage, shard=0)
    assert "is missing entries" in bucket.missing(0)
    catalog = bucket.catalog()
    assert end_system_before_gap(catalog).sources()[0][0] == before
    assert catalog == bucket.catalog(), "a pass does not change its input"


@pytest.mark.parametrize(("term", "is_filled"), [(1, True), (2, False)])
def test_a_stranded_timeline_fills_the_gap_of_a_sibling_only_if_the_terms_match(term: int, is_filled: bool) -> None:
    bucket = Bucket()
    log(bucket, 1, 20)
    log(bucket, 5, 24, UNFORKED.with_fork(30, FIRST))
    log(bucket, 23, 28, UNFORKED.with_fork(27, SECOND), term=term)
    assert (1 in bucket.catalog().sources()[0]) == is_filled


@pytest.mark.parametrize(("fork", "term", "last"), [(10, 1, 24), (21, 1, 24), (23, 1, 24), (23, 2, 20), (25, 1, 20)])
def test_a_stranded_timeline_keeps_the_entries_that_a_later_recovery_abandoned(fork: int, term: int, last: int) -> None:
    bucket = Bucket()
    log(bucket, 1, 20)
    log(bucket, 5, 24, UNFORKED.with_fork(30, FIRST))
    log(bucket, 1, 28, UNFORKED.with_fork(fork, SECOND), term=term)
    assert bucket.catalog().timelines[1, 0].logged == last
    assert path(bucket.source(1)) == [(1, SECOND, 1, 28)]


def test_entries_that_a_child_inherits_are_not_its_own_history() -> None:
    bucket = Bucket()
    log(bucket, 1, 20)
    log(bucket, 1, 9, UNFORKED.with_fork(21, FIRST), shard=2)
    assert not bucket.catalog().timelines.of(2)


@pytest.mark.parametrize(("point", "term", "is_used"), [(12, 1, True), (12, 2, False), (21, 1, False)])
def test_a_base_of_the_parent_timeline_serves_among_entries_that_were_shipped_again(
    point: int, term: int, is_used: bool
) -> None:
    bucket = Bucket()
    bucket.base(point, point)
    log(bucket, 9, 25, UNFORKED.with_fork(21, FIRST), term=term)
    source = bucket.catalog().sources()[0].get(1)
    assert (source and path(source)) == ([(1, FIRST, 13, 25)] if is_used else None)


def lost_split() -> tuple[Bucket, Lineage]:
    """Shard 2 was split off at entry 15 and went on. Then shard 1 was recovered from a log that ended with entry 9."""
    bucket, lineage = Bucket(), UNFORKED.with_fork(10, FIRST)
    log(bucket, 1, 14)
    split(bucket, 15)
    log(bucket, 16, 20, shard=2)
    log(bucket, 10, 10, lineage, payload=b"")
    return bucket, lineage


def test_a_child_that_ships_all_its_entries_again_keeps_its_base() -> None:
    bucket = Bucket()
    split(bucket, 15)
    log(bucket, 16, 20, shard=2)
    bucket.base(18, 18, shard=2)
    log(bucket, 16, 22, UNFORKED.with_fork(21, FIRST), shard=2)
    assert path(bucket.source(2)) == [(2, FIRST, 19, 22)]


def test_a_child_that_is_split_off_again_begins_in_the_new_timeline() -> None:
    bucket, lineage = lost_split()
    split(bucket, 11, lineage)
    inherited = [(1, 0, 1, 9), (1, FIRST, 10, 10), (1, FIRST, 11, 11)]
    assert path(bucket.source(2)) == inherited
    log(bucket, 17, 18, lineage, shard=2)
    assert bucket.missing(2) == "shard 2 is missing entries 1 to 16"
    log(bucket, 12, 16, lineage, shard=2)
    assert path(bucket.source(2)) == [*inherited, (2, FIRST, 12, 16), (2, FIRST, 17, 18)]


def test_a_split_without_voters_narrows_the_parent_and_is_no_origin() -> None:
    bucket, lineage = lost_split()
    assert bucket.catalog().splits == {}
    split(bucket, 11, lineage, voters=())
    assert bucket.catalog().splits[2].at == 11
    assert path(bucket.source(2)) == [(1, 0, 1, 14), (1, 0, 15, 15), (2, 0, 16, 20)]


@pytest.mark.parametrize("recoveries", ["one", "another before", "another after"])
def test_a_later_recovery_from_before_a_split_does_not_hide_the_entries_that_a_child_inherited(recoveries: str) -> None:
    bucket, lineage = Bucket(), UNFORKED.with_fork(2, SECOND)
    log(bucket, 1, 8)
    split(bucket, 9)
    log(bucket, 2, 3, lineage, shard=2, payload=b"", day=2)
    expected = [(1, 0, 1, 8), (1, 0, 9, 9)]
    if recoveries == "another before":
        log(bucket, 10, 11, UNFORKED.with_fork(11, FIRST), shard=2, payload=b"")
        expected.append((2, FIRST, 10, 11))
    elif recoveries == "another after":
        log(bucket, 4, 20, lineage.with_fork(20, SECOND + 1), shard=2, payload=b"", day=2)
    catalog = read_catalog(Archive(bucket, CLUSTER), at_ms=NOON_MS + 1_000)
    catalog = catalog.before_recoveries([(2, 1)])
    assert path(catalog.sources()[0][2]) == expected


def test_shard_ids_may_jump() -> None:
    bucket = Bucket()
    log(bucket, 1, 14)
    split(bucket, 15, child=100_000)
    assert list(bucket.catalog().shards) == [0, 1, 100_000]


def lose_two(world, store) -> None:
    for name in ("n2", "n3"):
        world.nodes[name].crash()
    store.run(3_000)


@pytest.mark.slow
def test_a_gap_in_a_new_timeline_is_refused_until_it_has_a_base() -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, backlog_bytes=2_000))
    add(client, store, 3)
    add(world.go_on_without(world.nodes[NODE]), store, 60)
    store.run(500)
    store.away = True
    lose_two(world, store)
    world.nodes[NODE].boot()
    store.run(1_000)
    recover(world, "n2", "n3", dated=True)
    client = world.client(NODE)
    add(client, store, 50)
    store.away, store.refuses = False, lambda name: name.startswith(BASES)
    store.run(10_000)
    with pytest.raises(ArchiveDamaged, match="is missing entries"):
        restored(store)
    store.refuses = lambda name: False
    store.run(30_000)
    assert record(restored(store), "a") == record(world, "a")


@pytest.mark.slow
@pytest.mark.parametrize("has_progress", [True, False])
def test_a_gap_from_before_a_recovery_is_reported_until_the_next_base(has_progress: bool) -> None:
    world, store, client = started(ArchiveConfig(every_ms=100, backlog_bytes=2_000))
    add(client, store, 3)
    store.run(500)
    store.away = True
    node, shard = world.nodes[NODE], shard_of(world)
    if not has_progress:  # like the child of a split
        for each in world.nodes.values():
            each.core.replicas[shard].archive.archived = ArchiveProgress()
    add(client, store, 100)
    lose_two(world, store)
    recover(world, "n2", "n3", dated=True)
    store.away, store.refuses = False, lambda name: name.startswith(BASES)
    store.run(10_000)
    with pytest.raises(ArchiveDamaged, match="is missing entries"):
        restored(store)
    assert shard in node.core.archiver.cut
    store.refuses = lambda name: False
    store.run(30_000)
    assert node.core.archiver.cut == []


@pytest.mark.usefixtures("unfinished_upgrade")
def test_a_restore_begins_a_later_epoch_than_a_recovery_that_the_archive_missed() -> None:
    world, store, client = started()
    add(client, store, 3)
    store.run(500)
    store.away = True
    lose_two(world, store)
    recover(world, "n2", "n3", dated=True)
    seen = world.client(NODE).insist(Kind.SEND, "a", "add", {"amount": 77})
    after = restored(store)
    assert 1 << 32 < seen.epoch < after.client().insist(Kind.SEND, "a", "add", {"amount": 5}).epoch < 1 << 53
    metadata = after.nodes[NODE].core.metadata.current
    assert metadata.protocol > PROTOCOL_VERSION_MIN, "older nodes would admit users before the release"
    assert not metadata.format_min, "a restore suspends no code"


def test_only_objects_with_timeline_numbers_have_format_2() -> None:
    def formats(*folders: str) -> set[int]:
        return {store.objects[name][len(MAGIC)] for folder in folders for name in store.names(folder)}

    world, store, client = started()
    add(client, store, 3)
    store.run(200)
    lose_two(world, store)
    assert formats("") == {1}
    recover(world, "n2", "n3", dated=True)
    add(world.client(NODE), store, 3)
    store.run(500)
    assert (formats(LOGS), formats(BASES), formats(CODE, NODES)) == ({1, 2}, {1, 2}, {1})
    for name in store.names(BASES):
        if store.objects[name][len(MAGIC)] == 2:
            del store.objects[name]
    assert record(restored(store), "a") == record(world, "a")


def test_an_order_with_an_impossible_timeline_changes_nothing() -> None:
    world, store, _ = started()
    lose_two(world, store)
    core = world.nodes[NODE].core
    core.replica_set.recovery.bar(frozenset({"n2", "n3"}))
    order = planned(world, "n2", "n3").shards[0]
    with pytest.raises(InvalidRequest, match="not -1"):
        core.replica_set.recovery.recover(replace(order, timeline=-1), world.now_ms)
    assert planned(world, "n2", "n3").shards[0] == order
