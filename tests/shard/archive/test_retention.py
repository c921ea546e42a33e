"""Tests for archive retention, which finds expired objects by name and header and keeps all that the retention window needs."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.shard.archive.bases import BaseEnd
from cluster.shard.archive.erasure_markers import ErasureMarkerName
from cluster.shard.archive.logs import LogPart
from cluster.shard.archive.names import DAY_MS, BaseName, day_of, pack_name
from cluster.shard.archive.retention import RetainedObjects, needed_for, outlived_markers
from cluster.shard.map.hashing import HASH_SPACE

NOW_MS = 1_800_000_000_000
HALF, QUARTER = HASH_SPACE // 2, HASH_SPACE // 4


class Bases(dict):
    """All complete bases of an archive. Those of the system shard are old enough."""

    def __init__(self) -> None:
        self.add(0, 9, 30)
        self.add(0, 90, 0)

    def add(
        self,
        shard: int,
        point: int,
        days_ago: float,
        through: int = 0,
        timeline: int = 0,
        owns: tuple[int, int] = (0, HASH_SPACE),
        packs: tuple[str, ...] = (),
    ) -> BaseName:
        name = BaseName(ShardId(shard), timeline, LogIndex(point), NodeId("n1"), 1, len(self))
        at_ms = int(NOW_MS - days_ago * DAY_MS)
        self[name] = BaseEnd(1, Term(1), LogIndex(through or point), at_ms, *owns, (LogIndex(1),) * timeline, packs)
        return name

    def needed(self, days: int = 14, now_ms: int = NOW_MS) -> RetainedObjects | None:
        return needed_for(days, self, now_ms, {base.shard: base.timeline for base in sorted(self)})

    def kept(self, *shards: int) -> set[int]:
        """The points of the bases of these shards that are needed."""
        needed = self.needed()
        assert needed is not None
        return {base.point for base in self if base.shard in shards and needed.has_base(base)}


def has_entries(needed: RetainedObjects, first: int, last: int, shard: int = 1, timeline: int = 0) -> bool:
    return needed.has_log([LogPart(ShardId(shard), (LogIndex(1),) * timeline, LogIndex(first), LogIndex(last))])


def test_the_newest_old_enough_base_and_everything_after_it_are_retained() -> None:
    bases = Bases()
    for days_ago in range(30):
        bases.add(1, 1000 - 10 * days_ago, days_ago)
    assert min(bases.kept(1)) == 1000 - 140
    needed = bases.needed()
    assert needed is not None
    assert not has_entries(needed, 851, 860)
    assert has_entries(needed, 851, 861)
    assert not has_entries(needed, 2001, 2000), "that only tells how far the shard is"
    assert needed.has_log(
        [LogPart(ShardId(1), (), LogIndex(1), LogIndex(2)), LogPart(ShardId(1), (), LogIndex(861), LogIndex(861))]
    )


def test_a_base_with_records_that_are_too_new_does_not_count() -> None:
    """They were written while it was read, perhaps long after its point."""
    bases = Bases()
    bases.add(1, 10, 16)
    bases.add(1, 20, 15, through=25)
    assert bases.kept(1) == {10, 20}
    bases.add(1, 25, 14)
    bases.add(1, 30, 1)
    assert bases.kept(1) == {25, 30}


def test_a_pack_is_kept_while_any_base_or_the_log_behind_the_oldest_may_need_it() -> None:
    def pack(days_ago: float) -> str:
        return pack_name(int(NOW_MS - days_ago * DAY_MS), NodeId("n1"), 1, 1, "0" * 32)

    bases = Bases()
    for point, days_ago, named in ((10, 40, 60), (20, 20, 50), (30, 10, 45), (40, 1, 44)):
        bases.add(1, point, days_ago, packs=(pack(named),))
    needed = bases.needed()
    assert needed is not None
    assert [needed.has_pack(pack(days_ago)) for days_ago in (60, 50, 45, 44, 43, 24)] == [False, True, True, True, False, False]
    assert all(needed.has_pack(pack(days_ago)) for days_ago in range(23))


def test_an_idle_shard_keeps_its_only_base() -> None:
    bases = Bases()
    bases.add(1, 50, 400)
    assert bases.kept(1) == {50}


def test_everything_is_kept_while_a_shard_has_no_base_that_is_old_enough() -> None:
    """Its source may be in the log of another shard."""
    bases = Bases()
    bases.add(1, 10, 40)
    bases.add(1, 20, 30, owns=(0, HALF))
    assert bases.needed() is None
    bases.add(2, 15, 13, owns=(HALF, HASH_SPACE))
    assert bases.needed() is None
    bases.add(2, 11, 20, owns=(HALF, HASH_SPACE))
    assert bases.kept(1, 2) == {20, 11, 15}


def test_a_recently_split_shard_needs_the_base_from_before_the_split() -> None:
    bases = Bases()
    whole = bases.add(1, 10, 40)
    bases.add(1, 20, 3, owns=(0, HALF))
    bases.add(2, 15, 3, owns=(HALF, HASH_SPACE))
    needed = bases.needed()
    assert needed is not None
    assert needed.has_base(whole)
    assert has_entries(needed, 11, 14)
    assert has_entries(needed, 15, 15, shard=2)


def test_a_hole_between_bases_is_found_although_an_older_one_spans_it() -> None:
    """Shard 3 left shard 2, whose own source must then be kept, too."""
    bases = Bases()
    bases.add(1, 10, 40)
    bases.add(2, 15, 30, owns=(HALF, HALF + QUARTER))
    assert bases.needed() is None
    bases.add(3, 16, 30, owns=(HALF + QUARTER, HASH_SPACE))
    assert bases.needed() is not None


def test_pre_recovery_objects_are_retained_until_a_later_base_is_old_enough() -> None:
    bases = Bases()
    bases.add(1, 10, 40)
    bases.add(1, 20, 13, timeline=1)
    assert bases.needed() is None
    before = bases.add(1, 30, 20)
    bases.add(1, 15, 15, timeline=1)
    needed = bases.needed()
    assert needed is not None
    assert not needed.has_base(before)
    assert not has_entries(needed, 31, 40)
    assert has_entries(needed, 16, 19, timeline=1)
    assert has_entries(needed, 1, 1, timeline=2)


def test_the_second_newest_base_is_retained_one_more_day() -> None:
    bases = Bases()
    bases.add(1, 10, 40)
    bases.add(1, 20, 14.5)
    assert bases.kept(1) == {10, 20}
    bases.add(0, 99, -1)
    assert bases.needed(now_ms=NOW_MS + DAY_MS).oldest[1].point == 20


def test_a_shard_whose_split_was_lost_covers_no_other_shard() -> None:
    """Shard 3 took its place, and until its first base its source is in the older base of shard 1."""
    bases = Bases()
    bases.add(2, 15, 40, owns=(HALF, HASH_SPACE))
    bases.add(1, 12, 30, timeline=1)
    bases.add(1, 20, 20, timeline=1, owns=(0, HALF))
    bases.add(3, 25, 10, timeline=1, owns=(HALF, HASH_SPACE))
    assert bases.needed() is None


def test_a_shard_that_is_not_in_the_map_covers_no_documents() -> None:
    """No retained base overlaps shard 2, and shard 3, which took its place, has no base yet."""
    bases = Bases()
    bases.add(2, 15, 40, owns=(HALF, HASH_SPACE))
    bases.add(1, 12, 30, timeline=1)
    bases.add(1, 20, 20, timeline=1, owns=(0, HALF))
    assert needed_for(14, bases, NOW_MS, {0: 0, 1: 1, 3: 1}) is None
    bases.add(3, 25, 20, timeline=1, owns=(HALF, HASH_SPACE))
    assert needed_for(14, bases, NOW_MS, {0: 0, 1: 1, 3: 1}).oldest.keys() == {0, 1, 3}


def test_nothing_expires_without_the_system_shard() -> None:
    assert needed_for(14, {}, NOW_MS, {}) is None
    bases = Bases()
    bases.add(1, 10, 40)
    for base in [base for base in bases if base.shard == 0]:
        del bases[base]
    assert bases.needed() is None


def test_a_wrong_clock_and_a_long_pause_expire_nothing() -> None:
    bases = Bases()
    for days_ago in range(30):
        bases.add(1, 1000 - 10 * days_ago, days_ago)
    assert bases.needed(now_ms=NOW_MS + 5000 * DAY_MS) == bases.needed()
    bases.add(2, 1, -5000)
    assert bases.needed() == bases.needed(now_ms=NOW_MS)
    assert bases.needed(now_ms=NOW_MS - 5000 * DAY_MS) is None


def test_recent_log_objects_are_not_examined() -> None:
    bases = Bases()
    bases.add(1, 10, 40)
    needed = bases.needed(days=1)
    assert needed is not None
    assert needed.day == day_of(NOW_MS - 2 * DAY_MS)


def test_the_needed_objects_do_not_depend_on_the_deleted_ones() -> None:
    bases = Bases()
    for days_ago in range(30):
        bases.add(1, 1000 - 10 * days_ago, days_ago, through=1003 - 10 * days_ago)
    before = bases.needed()
    assert before is not None
    for base in [base for base in bases if not before.has_base(base)]:
        del bases[base]
        assert bases.needed() == before


def test_an_erasure_marker_expires_once_nothing_older_can_be_restored() -> None:
    bases = Bases()
    bases.add(1, 10, 30)  # from before the split of shard 2
    bases.add(2, 50, 20, owns=(HALF, HASH_SPACE))
    markers = [ErasureMarkerName(ShardId(2), 0, LogIndex(entry), 0) for entry in (40, 60)]

    def expired(*old_parts: LogPart) -> list[ErasureMarkerName]:
        needed = bases.needed()
        assert needed is not None
        return outlived_markers(markers, needed, bases, old_parts)

    assert expired() == []
    bases.add(1, 30, 20, owns=(0, HALF))
    assert expired() == markers[:1]
    assert expired(LogPart(ShardId(1), (), LogIndex(1), LogIndex(5))) == []


@pytest.mark.parametrize(("lower", "upper"), [(1, 2), (2, 1)])
def test_neither_the_recovery_nor_the_base_of_an_adjacent_shard_affects_a_shard(lower: int, upper: int) -> None:
    ranges = {lower: (0, HALF), upper: (HALF, HASH_SPACE)}
    bases = Bases()
    bases.add(1, 50, 20, timeline=1, owns=ranges[1])
    bases.add(2, 10, 20, owns=ranges[2])
    markers = [ErasureMarkerName(*fields, 0) for fields in [(1, 1, 50), (2, 0, 10), (1, 1, 51), (2, 0, 11), (3, 0, 1)]]

    assert outlived_markers(markers, bases.needed(), bases, []) == markers[:2]


@pytest.mark.parametrize(
    ("shard", "first", "last", "outlived"), [(1, 1, 1, 0), (2, 1, 9, 1), (1, 2, 9, 2), (1, 1, 0, 2), (0, 1, 9, 2)]
)
def test_a_log_from_its_first_entry_keeps_the_markers_of_later_shards(shard: int, first: int, last: int, outlived: int) -> None:
    bases = Bases()
    bases.add(1, 50, 20, owns=(0, HALF))
    bases.add(2, 50, 20, owns=(HALF, HASH_SPACE))
    markers = [ErasureMarkerName(each, 0, 1, 0) for each in (1, 2)]

    assert outlived_markers(markers, bases.needed(), bases, [LogPart(shard, (), first, last)]) == markers[:outlived]


@pytest.mark.parametrize(("days_ago", "kept"), [(13.99, {10, 20}), (14, {10, 20}), (14.99, {10, 20}), (15, {20})])
def test_the_previous_base_expires_exactly_a_day_after_the_newest_is_old_enough(days_ago: float, kept: set[int]) -> None:
    bases = Bases()
    bases.add(1, 10, 20)
    bases.add(1, 20, days_ago)
    assert bases.kept(1) == kept

    bases.add(1, 30, 1)
    assert bases.kept(1) == ({20, 30} if days_ago >= 14 else {10, 20, 30})


def test_nothing_expires_while_a_shard_has_a_base_in_a_later_timeline_than_its_leader_reports() -> None:
    bases = Bases()
    bases.add(1, 10, 20)
    later = bases.add(1, 30, 1, timeline=1)
    bases[later] = replace(bases[later], recovered=(25,))

    assert needed_for(14, bases, NOW_MS, {0: 0, 1: 0}) is None


class Abandoning(Bases):
    """A recovery has lost the split of shard 2, and has skipped the IDs up to 9."""

    def __init__(self, child_days_ago: float = 40) -> None:
        super().__init__()
        self.child = self.add(2, 15, child_days_ago, owns=(HALF, HASH_SPACE), packs=("cold/2000-01-01/pack",))
        self.parent = self.add(1, 12, 20, timeline=1)

    def after(self, recovered_days_ago: float = 30, mapped: tuple[int, ...] = (), planned: tuple[int, ...] = ()):
        timelines = {0: 0, 1: 1} | dict.fromkeys(mapped, 1)
        return needed_for(14, self, NOW_MS, timelines, int(NOW_MS - recovered_days_ago * DAY_MS), 9, planned)

    def keeps_child(self, **known) -> bool:
        needed = self.after(**known)
        (is_kept,) = {needed.has_base(self.child), has_entries(needed, 16, 19, 2), needed.has_pack(*self[self.child].packs)}
        return is_kept


def test_an_abandoned_shard_expires_with_the_logs_of_the_day_of_its_recovery() -> None:
    assert [Abandoning().keeps_child(recovered_days_ago=days) for days in (14, 15, 16)] == [True, True, False]


def test_an_abandoned_shard_stays_while_it_has_a_base_within_the_period() -> None:
    assert [Abandoning(days).keeps_child() for days in (1, 15, 16)] == [True, True, False]


def test_a_child_that_is_not_in_the_map_yet_is_not_abandoned() -> None:
    """The base of an idle shard's child has an old time. A split that is planned after the map was read gets a higher ID."""
    bases = Abandoning()
    assert bases.keeps_child(planned=(2,))
    later = bases.add(10, 15, 20, timeline=1, owns=(HALF, HASH_SPACE))
    assert bases.after().has_base(later)
    assert has_entries(bases.after(), 16, 19, shard=10, timeline=1)


def test_an_abandoned_shard_stays_while_a_current_shard_may_descend_from_it() -> None:
    bases = Abandoning()
    assert bases.keeps_child(mapped=(3,)), "the listing has no base of shard 3"
    bases.add(3, 30, 1, timeline=1, owns=(HALF + QUARTER, HASH_SPACE))
    assert bases.keeps_child(mapped=(3,), recovered_days_ago=18)
    assert not bases.keeps_child(mapped=(3,), recovered_days_ago=30), "shard 1 has owned that range since the recovery"


def test_the_markers_of_an_abandoned_shard_outlive_every_source_from_before_the_recovery() -> None:
    bases = Abandoning()
    markers = [ErasureMarkerName(2, 0, 17, 0), ErasureMarkerName(1, 1, 11, 0)]
    assert outlived_markers(markers, bases.after(), bases, []) == markers
    assert outlived_markers(markers, bases.after(recovered_days_ago=15), bases, []) == []
    assert outlived_markers(markers, bases.after(), bases, [LogPart(2, (), 16, 19)]) == markers[1:]
    assert outlived_markers(markers, bases.after(), bases, [LogPart(1, (), 1, 5)]) == []
    bases.add(3, 14, 40, owns=(HALF, HASH_SPACE))
    assert outlived_markers(markers, bases.after(planned=(3,)), bases, []) == []
