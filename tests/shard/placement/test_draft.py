"""Tests for what a draft of a plan derives from the reports of the shards."""

from collections import Counter
from dataclasses import replace

import pytest

from cluster.shard.map.nodes import PlacementSettings
from cluster.shard.placement.draft import Draft, awaits_hosts
from cluster.shard.placement.leaders import would_overload
from cluster.shard.placement.view import ShardNodes
from tests.shard.placement.executor import RULES
from tests.shard.placement.views import draft_of, report, view_of


@pytest.mark.parametrize(("system", "holds"), [("abc", "aaabbbccdde"), ("abcde", "aabbcdde")])
def test_the_system_shard_counts_as_held_unless_it_is_on_every_node(system, holds):
    draft = draft_of([system, "abc+d", "dab+e"], first=0)
    assert (draft.holds, draft.led, draft.leads) == (Counter(holds), Counter("aad"), Counter("ad"))


@pytest.mark.parametrize(("round_trips_ms", "looked_at"), [({}, []), ({"a": {"c": 70}}, [2])])
def test_callers_keep_a_shard_from_resting_only_between_regions(round_trips_ms, looked_at):
    view = view_of(["abc", replace(report("abc"), callers=(("c", 9),))])
    draft = Draft(replace(view, round_trips_ms=round_trips_ms), RULES, 0.0)
    list(draft.take_in())
    assert draft.looked_at == looked_at


def test_a_cluster_without_replication_does_not_wait_for_a_second_host():
    waits = [awaits_hosts({"h"}, PlacementSettings(replication_factor=factor), expects_hosts=True) for factor in (1, 3)]
    assert waits == [False, True]


def test_voters_are_improvable_only_if_another_node_spreads_them_further():
    assert [draft_of([], "abcd", zones=zones).improvable(tuple("abc")) for zones in ("1122", "1123")] == [False, True]


def test_clocks_are_compared_only_in_a_shard_with_a_leader():
    draft = draft_of([], skewed="b", timely="acde")
    voters = tuple("abc")
    assert [draft.worse_clocks(ShardNodes(leader, voters, voters)) for leader in ("a", None)] == [{"b"}, set()]


def test_a_node_that_already_shares_shards_with_the_voters_is_the_first_candidate():
    draft = draft_of(["abc", "abl", *["ghi"] * 30], "abcdefghijkl")
    assert draft.candidates(draft.known[1], "c")[0] == "l"


@pytest.mark.parametrize(
    ("leader", "target", "overloads"), [(100, 100, False), (100, 150, False), (100, 151, True), (900, 200, False)]
)
def test_a_shard_overloads_a_node_only_if_returning_it_would_be_a_relief(leader, target, overloads):
    draft = draft_of([report("abc", load=100)])
    assert would_overload(draft, 1, "b", Counter(a=leader, b=target)) == overloads
