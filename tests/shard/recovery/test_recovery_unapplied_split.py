"""Tests that a recovered parent has nothing newer of a range that it has yet to split off, despite its later timeline."""

import pytest

from cluster.errors import NothingSurvives
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.planner import plan_recovery
from cluster.shard.recovery.surveys import Ceilings, LoggedSplit, ShardStart, Survey, SurvivingReplica

MIDDLE, UPPER = HASH_SPACE // 2, 3 * HASH_SPACE // 4
LOST = frozenset({"n4", "n5", "n6"})
STARTS = tuple(ShardStart(shard, start, True) for shard, start in ((1, 0), (2, MIDDLE), (3, UPPER)))
HOLDERS = {0: ("n1", "n2", "n3"), 1: ("n1",), 2: ("n2", "n3", "n4", "n5", "n6"), 3: ("n4", "n5", "n6")}
RESERVE = {"detached": True, "stopped": True, "reserve": True}


def replica(shard, last, end, **fields):
    fields = {"unwell": "", "recovered": 0, "applied": last, **fields}
    return SurvivingReplica(shard, 1, 1, last, last, HOLDERS[shard], (), 9, end=end, **fields)


def plan(timeline, outdated):
    """Plan with a halted parent in this timeline, a current replica of its child, and one that missed the child's split."""
    halted = {"unwell": "halted", "halted_at": 9, "applied": 8, "splits": (LoggedSplit(MIDDLE, 10, 0),), **RESERVE}
    copies = {"n1": replica(1, 12, HASH_SPACE, timeline=timeline, **halted), "n2": replica(2, 90, UPPER), "n3": outdated}
    nobody, system = frozenset(), replica(0, 5, 0)
    surveys = [
        Survey(node, nobody, nobody, LOST, (system, copy), 1, HOLDERS, nobody, 0, STARTS, Ceilings(9, 1, 1))
        for node, copy in copies.items()
    ]
    return plan_recovery(surveys, LOST)


@pytest.mark.parametrize("timeline", [0, 7])
def test_a_plan_is_rejected_if_it_would_rebuild_the_newest_copy_of_a_grandchild(timeline):
    with pytest.raises(NothingSurvives, match="copy of shard 3 is on n3"):
        plan(timeline, replica(2, 70, HASH_SPACE))


@pytest.mark.parametrize("timeline", [0, 7])
def test_a_grandchild_continues_from_a_reserve_of_the_child(timeline):
    order = plan(timeline, replica(2, 70, HASH_SPACE, **RESERVE)).shards[-1]
    assert (order.shard, order.source, order.reserve_of) == (3, "n3", 2)
