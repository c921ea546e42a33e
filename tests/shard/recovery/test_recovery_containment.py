"""Tests that a plan names every copy that its source is not proven to contain, however the sources are ranked."""

from dataclasses import replace

import pytest

from cluster.errors import NothingSurvives, QuorumStands
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.plan import Origin
from cluster.shard.recovery.planner import plan_recovery
from cluster.shard.recovery.surveys import (
    ArchivedHistory,
    Ceilings,
    Continuation,
    Extent,
    LoggedSplit,
    ShardStart,
    Survey,
    SurvivingReplica,
)

MIDDLE, UPPER = HASH_SPACE // 2, 3 * HASH_SPACE // 4
LOST = frozenset({"n4", "n5"})
STARTS = (ShardStart(1, 0, True), ShardStart(2, MIDDLE, True))
HOLDERS = {0: ("n1", "n2"), 1: ("n1", "n4", "n5"), 2: ("n2", "n4", "n5")}
RESERVE = {"detached": True, "stopped": True, "reserve": True}
CEDING = {"timeline": 7, "last_term": 1_000_003, "splits": (LoggedSplit(MIDDLE, 35, 0),)}
"""A parent that was recovered after entry 35, and has yet to cede the child's range."""


def replica(shard, last, **fields):
    found = SurvivingReplica(shard, 2, 2, last, last, HOLDERS[shard], (), 9, "", 0, HASH_SPACE if shard else 0)
    return replace(found, **fields)


def plan(on_n1, on_n2, *, second_on_n1=(), starts=STARTS):
    nobody, system = frozenset(), replica(0, 5)
    n1, n2 = (
        Survey(node, nobody, nobody, LOST, (system, *copies), 1, HOLDERS, nobody, 0, starts, Ceilings(9, 2, 1))
        for node, copies in (("n1", on_n1), ("n2", on_n2))
    )
    return plan_recovery([replace(n1, other_copies=tuple(second_on_n1)), n2], LOST)


@pytest.mark.parametrize(
    ("parent", "is_named"),
    [
        (replica(1, 41), True),
        (replica(1, 41, commit_index=0), True),
        (replica(1, 39, last_term=3), True),
        (replica(1, 60, last_term=3, splits=(LoggedSplit(MIDDLE, 50),)), True),
        (replica(1, 40), False),
        (replica(1, 60, last_term=1, commit_index=30), False),
        (replica(1, 60, last_term=3, splits=(LoggedSplit(MIDDLE, 40),)), False),
    ],
)
def test_a_parent_is_named_if_it_has_more_of_the_range_than_a_child(parent, is_named):
    child = plan([parent], [replica(2, 40, loaded=True)]).shards[-1]
    assert child.forfeited == (("n1",) if is_named else ())


@pytest.mark.parametrize(("committed", "forfeited"), [(30, ("n1",)), (35, ())])
def test_a_recovered_parent_is_named_if_unconfirmed_entries_outrank_it(committed, forfeited):
    child = plan([replica(1, 37, **CEDING)], [replica(1, 50, commit_index=committed, **RESERVE)]).shards[-1]
    assert (child.source, child.forfeited) == ("n2", forfeited)


def test_a_range_that_is_yet_to_be_ceded_is_kept_in_its_earlier_timeline():
    child = plan([replica(1, 37, **CEDING)], []).shards[-1]
    assert (child.origin, child.kept) == (Origin.PARENT, (0, 35))


def test_a_round_may_not_fall_back_from_the_archive_to_a_range_that_is_yet_to_be_ceded():
    later = plan([replica(1, 37, **CEDING)], [])
    parent, child = later.shards
    history = ArchivedHistory(1, 0, HASH_SPACE, 0, 1, 2, 60, 0, complete=True)
    confirmed = replace(later, shards=(parent, replace(child, origin=Origin.ARCHIVE, archived=history, splits=())))
    later.check_within(later)
    with pytest.raises(NothingSurvives, match="less data of shard 2"):
        later.check_within(confirmed)


def test_a_round_may_not_abandon_further_archived_commands():
    confirmed = plan([replica(1, 40)], [])
    later = replace(confirmed, shards=tuple(each.abandoning(9, "lost") for each in confirmed.shards))
    later.check_within(later)
    with pytest.raises(NothingSurvives, match="archived commands of shard 9"):
        later.check_within(confirmed)


@pytest.mark.parametrize("fault", [{"unwell": "corrupt"}, {"damaged_through": 45}])
def test_a_parent_whose_cession_may_be_unreadable_has_not_taken_over_its_child(fault):
    child, source = replica(2, 60, voters=("n2",)), replica(1, 40, timeline=7, end=MIDDLE)
    with pytest.raises(NothingSurvives, match="shard 1 has had the range of shard 2"):
        plan([source], [child, replica(1, 37, timeline=7, **RESERVE)])
    assert [each.shard for each in plan([source], [child, replica(1, 37, timeline=7, **RESERVE, **fault)]).shards] == [1]


def beside_missed_node(shard, *, archived=(), **of_witness):
    """Plan without n4, which has replaced n5 in an earlier recovery. That recovery missed n2, the only voter of `shard`."""
    nobody, lost, holders = frozenset(), frozenset({"n4"}), {0: ("n1",), 1: ("n1",), shard: ("n4",)}
    copies = {each: replica(each, 9, voters=("n2" if each == shard else "n1",)) for each in (0, 1)}
    own = (copies.pop(shard),)
    missed = Survey("n2", nobody, nobody, nobody, own, 1, {shard: ("n2",)}, nobody, 0, STARTS[:1], Ceilings(9, 2, 1))
    witness = replace(missed, node="n1", known=lost, replicas=tuple(copies.values()), holders=holders)
    return plan_recovery([replace(witness, **of_witness), missed], lost, archived=archived)


@pytest.mark.parametrize("shard", [0, 1])
def test_a_quorum_is_not_left_alone_if_the_shard_may_have_continued_elsewhere(shard):
    end, earlier = HASH_SPACE if shard else 0, frozenset({"n5"})
    recorded = {"removed": earlier, "ceilings": Ceilings(9, 2, 1, next_shard=100_000)}
    for evidence in (
        {"archived": [ArchivedHistory(shard, 0, end, 7, 5, 1_000_002, 6, 0, complete=False)]},
        {"barred": earlier, "agreed": (Continuation(shard, 0, end, 0, Extent(0, 2, 4), ()),)},
        recorded,
    ):
        with pytest.raises(NothingSurvives, match="a recovery that missed n2"):
            beside_missed_node(shard, **evidence)
    with pytest.raises(QuorumStands):  # the earlier recovery did not include this shard
        beside_missed_node(shard, **recorded, holders={shard: ("n4", "n5")})
