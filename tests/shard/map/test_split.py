"""Tests for shard splits: the split point, the plan, and the resulting shard map."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.errors import InvalidSplit, UnknownShard
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ShardId
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import MapState, ShardMap, Split, bootstrap
from cluster.shard.map.split import apply_split, find_split_point, plan_split

NODES = [NodeId(name) for name in ("n1", "n2", "n3")]
FIRST = bootstrap(NODES, 2, 3).state
END = 1000


def test_the_split_point_gives_both_halves_the_same_weight_where_possible() -> None:
    point = find_split_point([(10, 5), (700, 1), (800, 4)], 0, END)
    assert (point.at, point.below) == (700, 0.5)


def test_an_empty_interval_is_split_in_its_middle() -> None:
    assert find_split_point([], 400, 600).at == 500


def test_an_interval_with_all_weight_on_one_hash_cannot_be_split() -> None:
    assert find_split_point([(7, 3), (7, 9)], 0, END).smaller == 0


@given(st.lists(st.tuples(st.integers(0, END - 1), st.integers(1, 50)), max_size=40))
def test_no_other_split_point_is_better(weights: list[tuple[int, int]]) -> None:
    point = find_split_point(weights, 0, END)
    total = sum(weight for _, weight in weights)

    def smaller(at: int) -> int:
        below = sum(weight for hashed, weight in weights if hashed < at)
        return min(below, total - below)

    assert 0 < point.at < END
    if total:
        assert abs(point.smaller * total - smaller(point.at)) < 1e-6
        assert smaller(point.at) == max(smaller(at) for at in range(1, END))


def applied(state: MapState, split: Split) -> MapState:
    return apply_split(state, split, LogIndex(9), ShardMap(state).shard(split.shard).replicas)


def test_a_plan_changes_no_interval_and_gives_the_child_an_unused_id() -> None:
    state, split = plan_split(FIRST, ShardId(1), HASH_SPACE // 4)
    assert split == Split(ShardId(1), HASH_SPACE // 4, ShardId(3))
    assert (state.shards, state.version) == (FIRST.shards, FIRST.version + 1)
    _, other = plan_split(state, ShardId(2), HASH_SPACE // 4 * 3)
    assert other.child == 4


def test_planning_again_changes_nothing_and_another_plan_is_refused() -> None:
    state, split = plan_split(FIRST, ShardId(1), 1000)
    assert plan_split(state, ShardId(1), 1000) == (state, split)
    with pytest.raises(InvalidSplit, match="already"):
        plan_split(state, ShardId(1), 2000)


def test_a_split_that_is_impossible_is_refused() -> None:
    with pytest.raises(UnknownShard):
        plan_split(FIRST, ShardId(9), 1000)
    with pytest.raises(InvalidSplit, match="system"):
        plan_split(FIRST, SYSTEM_SHARD, 1000)
    for at in (0, HASH_SPACE // 2, HASH_SPACE):
        with pytest.raises(InvalidSplit, match="owns"):
            plan_split(FIRST, ShardId(1), at)


def test_a_split_that_the_map_shows_already_changes_nothing() -> None:
    state, split = plan_split(FIRST, ShardId(1), 1000)
    after = applied(state, split)
    assert after.splits == ()
    assert applied(after, split) is after


@given(st.lists(st.integers(0, HASH_SPACE - 1), max_size=20))
def test_every_hash_has_one_owner_after_any_number_of_splits(cuts: list[int]) -> None:
    state = FIRST
    for at in cuts:
        owner = next(each for each in state.shards[1:] if each.start <= at < each.end)
        if at == owner.start:
            continue
        planned_state, split = plan_split(state, owner.shard, at)
        state = applied(planned_state, split)
        after = ShardMap(state)  # which asserts that intervals are sorted, contiguous and whole
        assert (after.shard(owner.shard).start, after.shard(owner.shard).end) == (owner.start, at)
        assert (after.shard(split.child).start, after.shard(split.child).end) == (at, owner.end)
        assert after.shard(split.child).replicas == owner.replicas
