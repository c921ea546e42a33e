"""Tests for a stopped parent whose range includes that of a lost child."""

import pytest

from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.plan import Origin
from cluster.shard.recovery.planner import plan_recovery
from cluster.shard.recovery.sources import Sources
from cluster.shard.recovery.surveys import ArchivedHistory, Ceilings, ShardStart, Survey, SurvivingReplica

MIDDLE, FORK = HASH_SPACE // 2, 6
LOST = frozenset({"n3"})
CHILD = ArchivedHistory(2, MIDDLE, HASH_SPACE, 0, 1, 1, 24, 0, complete=True)
CUT_OFF = {"stopped": True, "damaged_through": 20}


def surveys(last=FORK, *, mapped=True, **fields):
    """Return the surveys of a node with a detached, recovered parent, and of a node with the system shard."""
    parent = SurvivingReplica(1, 2, 2, last, 3, ("n1",), (), 9, "", FORK, HASH_SPACE, 7, applied=3, detached=True, **fields)
    system = SurvivingReplica(0, 1, 1, 5, 5, ("n2",), (), 9, "", 0, 0)
    holders = {0: ("n2",), 1: ("n1",)} | ({2: ("n3",)} if mapped else {})
    starts = tuple(ShardStart(shard, start, True) for shard, start in ((1, 0), (2, MIDDLE)) if shard in holders)
    nobody = frozenset()
    return [
        Survey(node, nobody, nobody, LOST, (copy,), 1, holders, nobody, 0, starts, Ceilings(9, 2, 1))
        for node, copy in (("n1", parent), ("n2", system))
    ]


@pytest.mark.parametrize("mapped", [True, False])
@pytest.mark.parametrize("fields", [CUT_OFF, {}, {"stopped": True, "reserve": True}], ids=["cut off", "revived", "reserve"])
def test_a_log_that_ends_at_its_fork_does_not_outrank_an_archived_child(mapped, fields):
    order = plan_recovery(surveys(mapped=mapped, **fields), LOST, archived=[CHILD]).shards[-1]
    assert (order.shard, order.archived, order.forfeited) == (2, CHILD, ("n1",))


def test_a_log_that_is_intact_beyond_its_cessions_keeps_the_range():
    assert plan_recovery(surveys(FORK + 1, **CUT_OFF), LOST, archived=[CHILD]).shards[-1].origin is Origin.PARENT


def test_a_cut_off_parent_remains_the_source_of_a_child_without_another_copy():
    order = plan_recovery(surveys(**CUT_OFF), LOST).shards[-1]
    assert (order.origin, order.forfeited) == (Origin.PARENT, ())
    assert "entries 7 to 20 are deleted" in order.caution


def test_the_cost_of_stopping_a_reserve_includes_a_lost_child():
    sources = Sources(surveys(stopped=True, reserve=True), LOST, ())
    assert "best copy of shards 1, 2;" in sources.cost_of_stopping(["n1"])
