"""Tests for the distances between nodes, and for comparisons of leaders that allow for the error of a sample."""

from dataclasses import replace
from statistics import fmean

import pytest

from cluster.shard.placement.latency import Latencies, LeaderCosts
from tests.shard.placement.views import report, view_of


def costs_of(calls, **waits_ms):
    return LeaderCosts(calls, waits_ms, {voter: fmean(each_ms, calls) for voter, each_ms in waits_ms.items()})


def latencies_of(round_trips_ms, **states):
    return Latencies(replace(view_of([], **states), round_trips_ms=round_trips_ms))


@pytest.mark.parametrize(
    ("calls", "a", "b", "is_worse"),
    [
        ((1,), (5,), (0,), True),
        ((1,), (4.9,), (0,), False),
        ((1,), (115,), (100,), True),
        ((1,), (114,), (100,), False),
        ((2, 2), (100, 40), (20, 20), True),  # 50 ms worse, with an error of 45 ms
        ((1, 1), (100, 40), (20, 20), False),
    ],
)
def test_a_voter_is_worse_by_5_ms_and_15_percent_beyond_the_sampling_error(calls, a, b, is_worse):
    assert costs_of(calls, a=a, b=b).is_worse("a", "b") == is_worse


@pytest.mark.parametrize(
    ("calls", "a", "b", "is_best", "cheapest"),
    [
        ((1,), (0,), (0,), True, "ab"),
        ((1,), (107,), (100,), True, "ab"),
        ((1,), (108,), (100,), False, "b"),
        ((200, 200), (30, 10), (10, 30), False, "ab"),
        ((5_000, 5_000), (30, 10), (10, 30), True, "ab"),
    ],
)
def test_similar_costs_are_equal_but_only_a_large_sample_proves_it(calls, a, b, is_best, cheapest):
    costs = costs_of(calls, a=a, b=b)
    assert (costs.is_best("a"), costs.cheapest("ab")) == (is_best, list(cheapest))


def test_nodes_are_far_apart_if_the_lower_of_their_measurements_is_5_ms():
    latencies = latencies_of({"a": {"b": 5, "c": 90, "d": 4.9}, "b": {}, "c": {"a": 1}})
    assert [node for node in "abcde" if latencies.is_far("a", node)] == ["b"]


def test_without_callers_a_successor_is_from_the_leaders_region_if_possible():
    latencies = latencies_of({"a": {"b": 1, "c": 70}})
    assert [latencies.cheapest(report("abc"), list(voters)) for voters in ("bc", "c")] == [["b"], ["c"]]


@pytest.mark.parametrize(
    ("measuring", "down", "expected"),
    [("abc", "", {"a": 70, "b": 140, "c": 140}), ("abc", "c", {"a": 70, "b": 140}), ("ab", "", None), ("abc", "bc", None)],
)
def test_costs_need_a_live_majority_and_measurements_from_every_live_voter(measuring, down, expected):
    round_trips_ms = {node: dict.fromkeys("abc", 70) | {"router": 0 if node == "a" else 70} for node in measuring}
    round_trips_ms["router"] = {"c": 70}
    costs = latencies_of(round_trips_ms, down=down).costs(replace(report("abc"), callers=(("router", 9),)))
    assert (costs and costs.mean_ms) == expected
