"""Tests for what a recovery plan promises to keep, and for how it is compared with an earlier plan."""

from dataclasses import replace

import pytest

from cluster.errors import NothingSurvives, StaleConfiguration
from cluster.shard.map.map import MapState, Placement, Shard
from cluster.shard.recovery.plan import Cession, Origin, RecoveryPlan, ShardRecovery, StaleEnd
from cluster.shard.recovery.surveys import UNKNOWN_TERM, ArchivedHistory, LoggedSplit, ShardStart

ORDER = ShardRecovery(1, "a", 1_000_000, 9, last_term=3, last_index=20, commit_index=20, voters=(), rebuilt=(), end=100)
UPPER = {"shard": 2, "start": 50, "origin": Origin.PARENT}
ARCHIVED = ArchivedHistory(1, 0, 100, 0, 1, 3, 30, 0, True)


def order(**fields):
    return replace(ORDER, **fields)


def plan(*shards, **fields):
    return RecoveryPlan(("x", "y"), False, True, shards, **fields)


KEPT = {
    "the whole log": ({}, (0, 20), False),
    "unconfirmed entries": ({"commit_index": 19}, (0, 20), True),
    "a halt": ({"halted_at": 15, "commit_index": 14}, (0, 14), False),
    "archived entries": ({"archived": replace(ARCHIVED, timeline=2)}, (2, 30), False),
    "a stale range": ({"archived": ARCHIVED, "stale_end": StaleEnd(1, 7, 0)}, (1, 7), False),
    "a split of the range": ({**UPPER, "from_timeline": 2, "splits": (LoggedSplit(50, 12, 1),)}, (1, 12), False),
    "a split of higher hashes": ({**UPPER, "splits": (LoggedSplit(51, 12),)}, (0, 20), False),
    "an archived split": ({**UPPER, "archived": replace(ARCHIVED, splits=(LoggedSplit(50, 25),))}, (0, 25), False),
    "the split that created it": ({"start": 50, "splits": (LoggedSplit(50, 12),)}, (0, 20), False),
}


@pytest.mark.parametrize(("fields", "kept", "is_unconfirmed"), KEPT.values(), ids=KEPT)
def test_a_plan_promises_only_the_entries_that_reach_its_range(fields, kept, is_unconfirmed):
    assert (order(**fields).kept, order(**fields).keeps_unconfirmed) == (kept, is_unconfirmed)


WORSE = {
    "a shorter log": ({}, {"last_index": 19}, "less data"),
    "an older term": ({}, {"last_term": 2, "last_index": 25}, "less data"),
    "an earlier timeline": ({"from_timeline": 1}, {"last_index": 25}, "less data"),
    "a halt": ({}, {"halted_at": 20}, "less data"),
    "fewer checkpoints": ({"saved": 25}, {}, "less data"),
    "a shorter log after a halt": ({"halted_at": 5}, {"halted_at": 5, "last_index": 19, "saved": 20}, "less data"),
    "an earlier split": (UPPER, {**UPPER, "splits": (LoggedSplit(50, 12),)}, "less data"),
    "another forfeited copy": ({"forfeited": ("b",)}, {"forfeited": ("b", "c")}, "c has more entries"),
    "another abandoned shard": ({"abandoned": (2,)}, {"abandoned": (2, 3)}, "commands of shard 3"),
    "a retired copy": ({}, {"origin": Origin.RESERVE}, "command history"),
    "a base over a replica": ({"origin": Origin.PARENT}, {"origin": Origin.ARCHIVE, "has_replica": True}, "command history"),
    "a later base": ({"history_deleted": 4}, {"history_deleted": 5}, "command history"),
    "another loss": ({"other_losses": frozenset("p")}, {"other_losses": frozenset("pq")}, "may now lose q,"),
}


@pytest.mark.parametrize(("agreed", "later", "error"), WORSE.values(), ids=WORSE)
def test_a_later_round_may_not_lose_more_than_the_operator_confirmed(agreed, later, error):
    agreed, later = plan(order(**agreed)), plan(order(**later))
    later.check_within(later)

    with pytest.raises(NothingSurvives, match=error):
        later.check_within(agreed)


@pytest.mark.parametrize(
    ("agreed", "later"),
    [
        ({}, {"last_index": 21}),
        ({}, {"from_timeline": 1, "last_term": 2, "last_index": 5}),
        ({"last_term": UNKNOWN_TERM}, {}),
        ({}, {"origin": Origin.ARCHIVE}),
        ({}, UPPER),
        ({}, {"shard": 7}),
        (UPPER, {**UPPER, "start": 40}),
    ],
)
def test_a_later_round_may_keep_as_much_in_another_way(agreed, later):
    plan(order(**later)).check_within(plan(order(**agreed)))


def test_a_later_round_may_add_neither_a_range_nor_a_late_node():
    with pytest.raises(StaleConfiguration, match="shard 1 has also lost its majority"):
        plan(ORDER).check_within(plan(order(**UPPER)))

    late = plan(superseded=(("b", 1), ("c", 2)))
    late.check_within(late)
    with pytest.raises(NothingSurvives, match="c responded late, and may have more of shard 2"):
        late.check_within(plan(superseded=(("b", 1),)))


@pytest.mark.parametrize(
    ("agreed", "later", "expected"),
    [
        ({}, {}, False),
        ({}, {"last_index": 19, "saved": 25}, True),
        ({}, {"last_term": 2}, True),
        ({"last_term": UNKNOWN_TERM}, {}, False),
        ({}, {"history_deleted": 1}, True),
        ({}, {"forfeited": ("b",)}, True),
        ({"forfeited": ("b",)}, {}, False),
        ({}, {"from_timeline": 1, "last_index": 5}, False),
        ({"from_timeline": 1}, {"last_index": 25}, True),
        (UPPER, {**UPPER, "from_timeline": 1, "splits": (LoggedSplit(50, 20, 0),)}, False),
        (UPPER, {**UPPER, "from_timeline": 1, "splits": (LoggedSplit(50, 19, 0),)}, True),
    ],
)
def test_a_repeated_run_notices_whether_it_keeps_less(agreed, later, expected):
    assert order(**later).falls_short_of(order(**agreed).continuation) == expected


@pytest.mark.parametrize(("at", "waits"), [(None, False), (0, False), (40, True), (50, True), (51, False)])
def test_a_shard_is_loaded_only_after_a_survivor_that_may_create_it(at, waits):
    parent = order(end=50, cessions=(Cession(50, 2, False),), splits=() if at is None else (LoggedSplit(at, 12),))
    child, system = order(shard=2, start=50, origin=Origin.ARCHIVE), order(shard=0, end=0)

    assert plan(parent, child).next_shards == ((parent,) if waits else (parent, child))
    assert len(plan(parent, order(**UPPER)).next_shards) == 2
    assert plan(system, parent, child).next_shards == (system,)


def test_a_cession_drops_its_range_unless_it_creates_the_child_in_the_current_timeline():
    cessions = Cession(80, 4, True), Cession(60, 3, False), Cession(40, 2, True)

    assert order(cessions=cessions, from_timeline=1, splits=(LoggedSplit(80, 12, 0),)).dropping == cessions[:2]


def test_unreported_shards_are_split_off_their_owners_from_the_highest_hash_down():
    decided = MapState(1, 9, (Shard(0, 0, 0, 1, ()), Shard(1, 0, 50, 1, ()), Shard(2, 50, 100, 1, ())))
    unreported = ShardStart(3, 20), ShardStart(4, 50), ShardStart(5, 70)

    reports = plan(order(shard=3, last_index=0), order(shard=5), unreported=unreported).split_reports(decided)

    assert reports == [
        {"shard": 2, "at": 70, "child": 5, "configured": 1, "replicas": [Placement(1, "x"), Placement(2, "y")]},
        {"shard": 1, "at": 20, "child": 3, "configured": 1, "replicas": [Placement(1_000_000, "a")]},
    ]


def test_a_plan_is_done_once_nothing_is_left_to_recover_or_record():
    unfinished = plan(ORDER), plan(unrecorded=ORDER), plan(unreported=(ShardStart(2, 50),)), replace(plan(), removed=False)

    assert plan().done
    assert not any(each.done for each in unfinished)
    assert (plan().timeline, plan(order(timeline=7)).timeline) == (0, 7)
