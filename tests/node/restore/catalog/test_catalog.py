"""Tests for the archive catalog, which uses object names to find what is restorable, missing, corrupt or foreign."""

from __future__ import annotations

import pytest

from cluster.ids import LogIndex, ShardId, Term
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.node.restore.catalog.source import RestoreSource, earlier_sources
from cluster.node.restore.catalog.unreadable import hiding_objects
from cluster.node.restore.verify import verify
from cluster.raft.lineage import Lineage
from cluster.raft.messages import Configuration, Run
from cluster.shard.archive.logs import LogPart, encode_log
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Split
from cluster.shard.model.entries import Entry, SplitEntry, encode_entry, encode_split
from tests.counting import count_lines
from tests.node.restore.catalog.buckets import CLUSTER, DAY_MS, NOON_MS, Bucket

CODE_NAME = "code/" + "0" * 64


def entries(source: RestoreSource) -> list[tuple[int, int, int]]:
    """Shard, first and last entry of each stretch."""
    return [(each.shard, each.first, each.last) for each in source.entries]


def test_a_shard_whose_entries_begin_with_the_first_needs_no_base() -> None:
    bucket = Bucket()
    bucket.log(1, 5)
    bucket.log(4, 9, node="n2")
    bucket.log(10, 12)
    source = bucket.source()
    assert source.base is None
    assert entries(source) == [(1, 1, 5), (1, 6, 9), (1, 10, 12)]
    assert source.last == 12


def test_the_newest_complete_base_is_used_and_the_entries_after_it() -> None:
    bucket = Bucket()
    bucket.log(1, 50)
    bucket.log(51, 60)
    bucket.base(20, 25)
    newest = bucket.base(40, 55)
    unfinished = bucket.base(58, 60)
    del bucket.objects[unfinished.end]
    source = bucket.source()
    assert source.base is not None
    assert source.base.name == newest
    assert entries(source) == [(1, 41, 50), (1, 51, 60)]


def test_a_gap_is_reported_unless_a_base_follows_it() -> None:
    bucket = Bucket()
    bucket.log(1, 10)
    bucket.log(21, 30)
    assert bucket.missing() == "shard 1 is missing entries 11 to 20"
    bucket.base(19, 19)
    assert bucket.missing() == "shard 1 is missing entries 20 to 20"
    bucket.base(20, 22)
    assert entries(bucket.source()) == [(1, 21, 30)]


def test_a_recovered_shard_continues_from_the_previous_timeline() -> None:
    bucket = Bucket()
    bucket.log(1, 30)
    bucket.log(21, 40, recovered=(25,))
    source = bucket.source()
    assert [(each.timeline, each.first, each.last) for each in source.entries] == [(0, 1, 20), (1, 21, 40)]
    assert source.lineage == Lineage((25,))


def test_a_base_of_the_previous_timeline_counts_only_if_it_has_no_lost_entries() -> None:
    bucket = Bucket()
    bucket.log(1, 30)
    bucket.log(21, 40, recovered=(25,))
    usable = bucket.base(15, 20)
    bucket.base(18, 26)
    source = bucket.source()
    assert source.base is not None
    assert source.base.name == usable


def divided(bucket: Bucket, index: int, child: int, at: int, shard: int = 1) -> None:
    entry = SplitEntry(1, Split(ShardId(shard), at, ShardId(child)), HASH_SPACE, Configuration((1,)))
    bucket.log(index, index, shard, payload=encode_split(entry))


def test_a_child_shard_begins_in_the_log_of_its_parent() -> None:
    bucket = Bucket()
    bucket.log(1, 10)
    divided(bucket, 11, 2, HASH_SPACE // 2)
    assert entries(bucket.source(2)) == [(1, 1, 10), (1, 11, 11)], "nothing of its own is there yet"
    bucket.log(12, 15)
    bucket.log(12, 13, shard=2)
    divided(bucket, 14, 3, HASH_SPACE // 4 * 3, shard=2)
    assert entries(bucket.source(2)) == [(1, 1, 10), (1, 11, 11), (2, 12, 13), (2, 14, 14)]
    assert entries(bucket.source(3)) == [(1, 1, 10), (1, 11, 11), (2, 12, 13), (2, 14, 14)]
    bucket.base(11, 11, ends=HASH_SPACE // 2)
    assert bucket.source(2).base is None, "at the split, the documents had left already"
    own = bucket.base(13, 13, shard=2)
    source = bucket.source(3)
    assert source.base is not None
    assert source.base.name == own


def test_a_split_that_a_recovery_has_lost_did_not_happen() -> None:
    bucket = Bucket()
    bucket.log(1, 10)
    divided(bucket, 11, 2, HASH_SPACE // 2)
    assert set(bucket.catalog().splits) == {2}
    bucket.log(5, 20, recovered=(9,))
    assert bucket.catalog().splits == {}


@pytest.mark.parametrize(("upper", "splits"), [(1, set()), (2, {2}), (3, set())], ids=["parent", "child", "another child"])
def test_a_base_shows_whether_a_survivor_had_a_split_that_its_archived_log_lacks(upper: int, splits: set[int]) -> None:
    """upper: the shard that has the upper hashes after the recovery."""
    bucket = Bucket()
    bucket.log(1, 10)
    divided(bucket, 11, 2, HASH_SPACE // 2)
    if upper != 1:
        bucket.base(30, 30, recovered=(15,), ends=HASH_SPACE // 2)
    bucket.base(30, 30, upper, recovered=(15,))
    assert set(bucket.catalog().splits) == splits


def test_a_shard_that_is_not_yet_split_off_has_no_splits_of_its_own() -> None:
    """Nothing is written to it between the two splits, so its log does not show that the second one is later."""
    bucket = Bucket()
    bucket.log(1, 5)
    bucket.log(6, 10, day=1)
    divided(bucket, 11, 2, HASH_SPACE // 2)
    divided(bucket, 12, 3, HASH_SPACE // 4 * 3, shard=2)
    catalog = read_catalog(Archive(bucket, CLUSTER), at_ms=NOON_MS)
    assert (catalog.splits, set(catalog.sources()[0])) == ({}, {1})


def test_only_days_since_the_newest_bases_are_read() -> None:
    bucket = Bucket()
    names = [bucket.log(10 * day + 1, 10 * day + 10, shard, day=day) for day in range(6) for shard in (0, 1)]
    bucket.base(45, 47, shard=0, day=4)
    bucket.base(45, 47, day=4)
    assert entries(bucket.source()) == [(1, 46, 50), (1, 51, 60)]
    assert not set(bucket.was_read) & set(names[:5]), "one extra day and one object, because clocks differ"


@pytest.mark.parametrize("days", [(0, 1, 2, -365), (365, 366, 367, 0)], ids=["falls behind", "was ahead"])
def test_the_newest_entries_are_found_whatever_the_clock_of_their_node_showed(days: tuple[int, ...]) -> None:
    bucket = Bucket()
    for number, day in enumerate(days):
        for shard in (0, 1):
            bucket.log(10 * number + 1, 10 * number + 10, shard, day=day)
    for shard in (0, 1):
        bucket.base(25, 25, shard, day=days[2])
    assert bucket.source().last == 40


def test_the_log_of_the_newest_timeline_is_searched_for_in_older_days() -> None:
    """The survivor's clock was corrected before its last object, which has only another shard."""
    bucket = Bucket()
    for day in (4, 5):
        for shard in (0, 1):
            bucket.log(1, 10, shard, day=day)
    bucket.base(12, 12, recovered=(11,), day=5)
    bucket.log(11, 20, recovered=(11,), node="n2")
    bucket.log(11, 12, shard=0, day=5, node="n2")
    assert bucket.source().last == 20


def test_a_young_shard_does_not_prove_that_an_unread_day_is_older() -> None:
    """The survivor's clock was corrected between two objects of a shard that no other node has shipped."""
    bucket = Bucket()
    for day, first in ((4, 1), (5, 6)):
        for shard in (0, 1):
            bucket.log(first, first + 4, shard, day=day)
            bucket.base(first, first, shard, day=day)
    bucket.log(11, 20, recovered=(11,), node="n2")
    bucket.log(21, 22, shard=2, recovered=(11,), node="n2")
    bucket.log(23, 24, shard=2, recovered=(11,), day=5, node="n2")
    bucket.base(24, 24, shard=2, recovered=(11,), day=5)
    assert bucket.source().last == 20


@pytest.mark.parametrize(("recovery_day", "reads_all"), [(5, True), (0, False)])
def test_every_day_is_read_only_soon_after_a_recovery(recovery_day: int, reads_all: bool) -> None:
    """The survivor stops shipping shard 1, but ships its child on every later day."""
    bucket = Bucket()
    timeline = {"recovered": (11,), "timelines": ((NOON_MS + recovery_day * DAY_MS) // 1000,)}
    for day, first in ((4, 1), (5, 6)):
        for shard in (0, 1):
            bucket.log(first, first + 4, shard, day=day)
            bucket.base(first, first, shard, day=day)
    oldest = bucket.log(11, 20, node="n2", **timeline)
    for day in range(1, 6):
        bucket.log(20 + day, 20 + day, shard=2, day=day, node="n2", **timeline)
    bucket.base(25, 25, shard=2, day=5, **timeline)
    bucket.catalog()
    assert (oldest in bucket.was_read) == reads_all


def hiding(bucket: Bucket, last: int) -> list[str]:
    return list(hiding_objects(bucket.catalog(), ShardId(1), (0, LogIndex(last)), ()))


@pytest.mark.parametrize("first_day", [0, 3])
def test_an_old_date_clears_a_damaged_object_unless_its_writer_had_a_slow_clock(first_day: int) -> None:
    bucket = Bucket()
    bucket.log(1, 10, shard=2, day=first_day)
    bucket.log(1, 10, day=3)
    damaged = bucket.log(11, 20, node="n2")
    bucket.log(11, 20, shard=2, node="n2")
    bucket.objects[damaged] = b""
    assert hiding(bucket, 10) == ([damaged] if first_day else [])


def test_a_repeated_log_clears_a_damaged_object_once_it_has_caught_up() -> None:
    bucket = Bucket()
    bucket.log(1, 10)
    damaged = bucket.log(11, 20)
    bucket.objects[damaged] = b""
    for first, last in ((1, 5), (6, 5)):
        bucket.log(first, last)
        assert hiding(bucket, 10) == [damaged]
    bucket.log(6, 20)
    bucket.base(20, 20)
    assert hiding(bucket, 20) == []


def test_entries_after_the_base_of_an_idle_shard_are_searched_for_in_older_days() -> None:
    bucket = Bucket()
    names = [bucket.log(10 * day + 1, 10 * day + 10, 0, day=day) for day in range(6)]
    bucket.base(50, 50, shard=0, day=5)
    bucket.base(7, 7)
    bucket.log(8, 9, day=1, node="n2")
    for day in (4, 5):
        bucket.log(10, 9, day=day)  # its leader says daily that there is nothing behind entry 9
    assert entries(bucket.source()) == [(1, 8, 9)]
    assert names[1] in bucket.was_read
    bucket.base(9, 9, day=2)
    bucket.was_read.clear()
    assert entries(bucket.source()) == []
    assert names[1] not in bucket.was_read


def test_damaged_foreign_and_missing_objects_are_named_and_not_used() -> None:
    bucket = Bucket()
    bucket.log(1, 10)
    damaged, foreign = bucket.log(11, 20), bucket.log(21, 30, cluster="aa")
    bucket.objects[damaged] = bucket.objects[damaged][:-1] + b"?"
    bucket.objects["log/notes.txt"] = b"mine"
    base = bucket.base(10, 10)
    del bucket.objects[base.records(0)]
    catalog = bucket.catalog()
    assert set(catalog.problems) == {damaged, foreign, "log/notes.txt", base.end}
    assert f"{foreign} belongs to cluster aa" in catalog.problems[foreign]
    assert f"{base.records(0)} is missing" in catalog.problems[base.end]
    assert entries(bucket.source()) == [(1, 1, 10)]


def test_a_missing_object_is_noticed_even_if_nothing_follows_its_entries() -> None:
    bucket = Bucket()
    bucket.log(1, 10)
    lost = bucket.log(11, 20)
    next_one = bucket.log(1, 3, shard=0)
    del bucket.objects[lost]
    catalog = bucket.catalog()
    assert catalog.problems == {next_one: f"{next_one} follows sequence number 1: the log objects in between are missing"}
    assert catalog.sources()[1] == {}, "it does not stand in the way of what is there"


def test_objects_deleted_before_the_oldest_base_are_not_reported_missing() -> None:
    """Objects have parts of many shards, so some stay between others."""
    bucket = Bucket()
    names = [bucket.log(10 * day + 1, 10 * day + 10, day=day) for day in range(6)]
    bucket.log(1, 1, shard=0, day=5)
    bucket.base(30, 30, day=3)
    bucket.base(45, 45, day=4)
    del bucket.objects[names[1]]
    catalog = verify(Archive(bucket, CLUSTER))
    assert (catalog.gaps, [name for name in catalog.problems if name.startswith("log/")]) == ([], [])
    del bucket.objects[names[3]]
    assert verify(Archive(bucket, CLUSTER)).gaps == ["shard 1 is missing entries 31 to 40"]


def test_entries_that_differ_are_not_used() -> None:
    """A copy of a node that was started writes a second history."""
    bucket = Bucket()
    one, other = bucket.log(1, 10), bucket.log(5, 12, payload=encode_entry(Entry(1, 7, bytes(32), [])))
    catalog = bucket.catalog()
    assert f"{one} and {other} disagree on entries 5 to 10 of shard 1" in catalog.problems[one]
    assert catalog.sources()[1][ShardId(1)] == "the archive has no usable data for shard 1"


def test_verify_reads_what_restoring_would_not_need() -> None:
    bucket = Bucket()
    names = [bucket.log(10 * day + 1, 10 * day + 10, shard, day=day) for day in range(6) for shard in (0, 1)]
    old, new = bucket.base(5, 5), bucket.base(45, 47, day=4)
    assert set(verify(Archive(bucket, CLUSTER)).problems) == {"shard 0"}, "it has no decisions in this test"
    for name in (names[0], old.records(0)):
        bucket.objects[name] = b"rotten" * 20
    bucket.objects[CODE_NAME] = bucket.objects[new.end]
    bucket.objects["x"] = b""
    assert set(verify(Archive(bucket, CLUSTER)).problems) == {"shard 0", names[0], old.records(0), CODE_NAME, "x"}


@pytest.mark.parametrize("semantics", [99])
def test_the_archive_of_a_newer_release_is_not_misread(semantics: int) -> None:
    bucket = Bucket()
    name = bucket.log(1, 1)
    part = LogPart(ShardId(1), (), LogIndex(1), LogIndex(1))
    bucket.objects[name] = encode_log(CLUSTER, semantics, [(part, [Run(LogIndex(1), Term(1), [b""])])])
    assert "newer release" in bucket.catalog().problems[name]


def test_the_histories_of_all_shards_take_linear_time() -> None:
    def steps(shards: int) -> int:
        bucket = Bucket()
        for shard in range(shards):
            bucket.base(5, 5, shard=shard)
        catalog = read_catalog(Archive(bucket, CLUSTER))
        return count_lines(
            lambda: [list(earlier_sources(catalog.timelines, catalog.divisions, shard)) for shard in catalog.sources()[0]]
        )

    assert steps(80) < 4.5 * steps(20)
