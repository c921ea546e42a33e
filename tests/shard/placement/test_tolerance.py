"""Tests for the calculation of a cluster's fault tolerance, against a brute-force search over all sets of nodes."""

from __future__ import annotations

from itertools import chain, combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.ids import NodeId, ShardId
from cluster.shard.placement import tolerance as placement_tolerance
from cluster.shard.placement.tolerance import Tolerance, Voters

NODES = [NodeId(name) for name in "abcdef"]


def voters(*sets: str) -> Voters:
    return tuple(frozenset(map(NodeId, each)) for each in sets)


def runs(shard: Voters, there: frozenset[NodeId]) -> bool:
    return all(2 * len(each & there) > len(each) for each in shard)


def subsets(nodes: list[NodeId]) -> chain[tuple[NodeId, ...]]:
    return chain.from_iterable(combinations(nodes, count) for count in range(len(nodes) + 1))


one_set = st.sets(st.sampled_from(NODES), min_size=1).map(frozenset)
clusters = st.tuples(
    st.lists(st.lists(one_set, min_size=1, max_size=2).map(tuple), min_size=1, max_size=4),
    st.sets(st.sampled_from(NODES)).map(frozenset),
)


@given(clusters)
def test_the_tolerance_is_the_most_failures_that_stop_no_shard_whichever_nodes_fail(
    case: tuple[list[Voters], frozenset[NodeId]],
) -> None:
    shards, alive = case
    fatal = [len(lost) for lost in subsets(sorted(alive)) if not all(runs(each, alive - set(lost)) for each in shards)]
    tolerance = Tolerance(((ShardId(number), each) for number, each in enumerate(shards)), alive)
    assert fatal, "without any node nothing runs"
    assert tolerance.failures == max(0, min(fatal) - 1)
    assert tolerance.stopped == tuple(number for number, each in enumerate(shards) if not runs(each, alive))


@pytest.mark.slow
@given(clusters, st.lists(st.sampled_from(["", "x", "y"]), min_size=len(NODES), max_size=len(NODES)))
def test_a_failure_domain_is_expendable_if_every_shard_would_run_without_it(
    case: tuple[list[Voters], frozenset[NodeId]], where: list[str]
) -> None:
    shards, alive = case
    places = dict(zip(NODES, where, strict=True))
    for loss in Tolerance(enumerate(shards), alive).domain_losses(places):  # type: ignore[arg-type]
        there = [node for node in NODES if places[node] == loss.place]
        assert loss.nodes == tuple(there)
        assert loss.stops == tuple(shard for shard, each in enumerate(shards) if not runs(each, alive - set(there)))
        assert bool(loss.why) == bool(loss.stops)
        answering = sorted(alive.intersection(there))
        fatal = [len(lost) for lost in subsets(answering) if not all(runs(each, alive - set(lost)) for each in shards)]
        assert loss.failures_tolerated == max(0, min(fatal, default=len(answering) + 1) - 1)


def test_nodes_that_are_already_down_are_counted_and_named() -> None:
    tolerance = Tolerance([(ShardId(1), voters("abc")), (ShardId(2), voters("bcd"))], map(NodeId, "bcd"))
    assert (tolerance.failures, tolerance.stopped) == (0, ())
    assert tolerance.without([NodeId("b")]) == {1: "1 of its 3 voters would be lost (b), with a already down"}


def test_the_copy_count_is_the_minimum_over_all_shards() -> None:
    shards = [(ShardId(1), voters("abc")), (ShardId(2), voters("bcd", "cde"))]
    assert [Tolerance(shards, map(NodeId, alive)).copies for alive in ("abcde", "abcd", "ab", "")] == [3, 2, 0, 0]
    assert Tolerance([], [NodeId("a")]).copies == 0


def test_a_shard_that_exchanges_voters_needs_both_majorities() -> None:
    moving = Tolerance([(ShardId(1), voters("abc", "abd"))], map(NodeId, "abc"))
    assert moving.failures == 0, "d is away, so the new voters spare nobody"
    assert Tolerance([(ShardId(1), voters("abc"))], map(NodeId, "abc")).failures == 1


def test_ten_thousand_shards_cost_as_much_as_their_different_sets_of_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = [NodeId(f"n{number}") for number in range(30)]
    sets = [(frozenset((nodes[step], nodes[(step * 7 + 1) % 30], nodes[(step * 11 + 2) % 30])),) for step in range(30)]
    looked_at: list[frozenset[NodeId]] = []
    spare = placement_tolerance._spare

    def counted(voters: frozenset[NodeId], alive: frozenset[NodeId]) -> int:
        looked_at.append(voters)
        return spare(voters, alive)

    monkeypatch.setattr(placement_tolerance, "_spare", counted)

    def looks(shards: int) -> int:
        looked_at.clear()
        tolerance = Tolerance(((ShardId(number), sets[number % 30]) for number in range(shards)), nodes)
        losses = tolerance.domain_losses({node: f"zone-{place % 3}" for place, node in enumerate(nodes)})
        assert (tolerance.failures, len(losses)) == (min(len(each[0]) // 2 for each in sets), 3)
        return len(looked_at)

    assert looks(10_000) == looks(30)


@pytest.mark.parametrize(
    ("shard", "placed", "able", "factor", "blamed"),
    [
        (1, "ace", "abcdef", 3, ""),
        (1, "abc", "abcdef", 3, "x"),
        (1, "abc", "abcd", 3, ""),
        (1, "abc", "g", 3, "x"),
        (1, "a", "abcdef", 1, ""),
        (0, "acef", "", 3, "z"),
        (0, "abcd", "e", 1, "xy"),
        (0, "abcde", "abcdef", 3, ""),
    ],
)
def test_a_shard_is_misplaced_only_if_the_hosts_allow_better(
    shard: int, placed: str, able: str, factor: int, blamed: str
) -> None:
    tolerance, hosts = Tolerance([(ShardId(shard), voters(placed))], NODES), dict(zip(NODES, "xxyyzz", strict=True))
    assert tolerance.find_misplaced(hosts, set(map(NodeId, able)), factor) == {host: {shard} for host in blamed}


@pytest.mark.parametrize(
    ("shards", "alive", "domain", "tolerated", "stops"),
    [
        (["abc", "abcde"], "abcde", "abc", 1, (0, 1)),
        (["abcde"], "abcde", "ab", 2, ()),
        (["abcde"], "abcdf", "aef", 2, ()),
        (["abc", "def"], "abcd", "a", 0, (1,)),
        ([], "ab", "ab", 2, ()),
    ],
)
def test_a_domain_tolerates_as_many_failures_as_its_weakest_shard(shards, alive, domain, tolerated, stops) -> None:
    tolerance = Tolerance(enumerate(map(voters, shards)), alive)
    (loss,) = tolerance.domain_losses({node: "x" * (node in domain) for node in NODES})
    assert (loss.nodes, loss.failures_tolerated, loss.stops, bool(loss.why)) == (tuple(domain), tolerated, stops, bool(stops))
    assert shards or tolerance.failures == 0
