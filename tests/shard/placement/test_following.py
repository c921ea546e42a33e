"""Tests for the planner in clusters that span regions: leaders go to their callers, and come to rest there."""

import random
from collections import Counter
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.shard.map.nodes import MembershipState, PlacementSettings
from cluster.shard.messages.placement import Weight
from cluster.shard.placement.controller import LOAD_PERIODS_MAX
from cluster.shard.placement.draft import Draft
from cluster.shard.placement.following import PATIENCE_MS, Following
from cluster.shard.placement.plan import Cause
from cluster.shard.placement.view import Liveness
from tests.shard.placement.executor import RULES, STEP_MS, Executor, nodes
from tests.shard.placement.views import report, view_of

PATIENCE = int(PATIENCE_MS / STEP_MS)
REGIONS = {"a": 0, "b": 1, "c": 2, "d": 0, "e": 1, "f": 2, "router": 2}


class Regions(Executor):
    """A model cluster in three regions. The round trips are those of A-B, B-C and A-C."""

    def __init__(self, layouts, apart=(30, 70, 140)):
        names = "".join(sorted(set("".join(layouts))))
        super().__init__(nodes(names), {0: list(names[:5]), **{at: list(each) for at, each in enumerate(layouts, 1)}})
        self.apart = dict(zip(map(frozenset, ({0, 1}, {1, 2}, {0, 2})), apart, strict=True))
        self.round_trips_ms = {one: {other: self.between(one, other) for other in [*names, "router"]} for one in names}
        self.data = [shard for shard in self.shards.values() if shard.id]

    def between(self, one, other):
        return self.apart.get(frozenset((REGIONS[one], REGIONS[other])), 0)

    def latency(self, leader, voters, calls):
        hops = sum(count * self.between(gateway, leader) for gateway, count in calls.items()) / sum(calls.values())
        return hops + sorted(self.between(leader, voter) for voter in voters)[len(voters) // 2]

    def call(self, steps, **calls):
        """Let time pass while every leader reports these calls. Returns the number of transfers."""
        before = self.moves["transfers"]
        for _ in range(steps):
            for shard in self.data:
                shard.callers = tuple(calls.items())
            self.step()
        return self.moves["transfers"] - before

    def leaders(self):
        return "".join(shard.leader for shard in self.data)


LAYOUTS = st.lists(st.tuples(*map(st.sampled_from, ("ad", "be", "cf"))).flatmap(st.permutations), min_size=1, max_size=24)
CALLS = st.dictionaries(st.sampled_from(["a", "b", "c", "router"]), st.integers(1, 9), min_size=1)
APART = st.tuples(*[st.integers(20, 200)] * 3)


def over_six_nodes(layouts, apart):
    return Regions(["abc", "def", *map("".join, layouts)], apart)


@pytest.mark.slow
@given(LAYOUTS, APART, st.lists(CALLS, min_size=1, max_size=2))
@settings(max_examples=25, deadline=None)
def test_leaders_come_to_rest_near_the_lowest_latency_wherever_the_clients_go(layouts, apart, stops):
    cluster = over_six_nodes(layouts, apart)
    cluster.settle()
    for shares in stops:
        calls = {gateway: 100_000 * share for gateway, share in shares.items()}
        cluster.call(45, **calls)
        for shard in cluster.data:
            best = min(cluster.latency(voter, shard.voters, calls) for voter in shard.voters)
            assert cluster.latency(shard.leader, shard.voters, calls) <= 1.2 * best
        assert cluster.call(2 * PATIENCE, **calls) == 0


@given(LAYOUTS, APART)
@settings(max_examples=15, deadline=None)
def test_no_leader_leaves_its_region_without_known_callers(layouts, apart):
    cluster = Regions(["abc", *["".join("abc"[REGIONS[name]] for name in layout) for layout in layouts]], apart)
    before = cluster.leaders()
    cluster.settle()
    cluster.elect_controller()
    cluster.settle()
    assert cluster.leaders() == before


@given(LAYOUTS, CALLS, st.sampled_from(["kill", "fill", "set_clocks"]), st.sampled_from("abc"))
@settings(max_examples=15, deadline=None)
def test_callers_change_no_plan_in_one_data_center(layouts, calls, event, node):
    plain, called = (over_six_nodes(layouts, (0, 0, 0)) for _ in range(2))
    for cluster in (plain, called):
        cluster.round_trips_ms = {name: {} for name in cluster.nodes}
        cluster.set_clocks(**{node: 9_000}) if event == "set_clocks" else getattr(cluster, event)(node)
    for _ in range(30):
        called.call(1, **calls)
        assert called.plan == plain.step()


@pytest.mark.slow
@pytest.mark.parametrize("calls", [8, 20, 100])
@pytest.mark.parametrize("share", [0.5, 0.6])
def test_sampling_noise_of_two_similar_populations_moves_no_leader_back_and_forth(calls, share):
    cluster, source = Regions(["abc"] * 3, (70, 70, 70)), random.Random(1)
    samples = [Counter(source.choices("ac", (share, 1 - share), k=calls)) for _ in range(120)]
    assert sum(cluster.call(5, **sample) for sample in samples) <= 1


def test_a_transfer_waits_for_its_patience_and_is_explained():
    cluster = Regions(["abc"])
    assert cluster.call(PATIENCE, c=90, a=1) == 0
    assert cluster.plan.again_ms == cluster.now_ms + STEP_MS, "no report will arrive"
    assert cluster.call(1, c=900, a=10) == 1
    assert cluster.plan.orders[0].cause is Cause.CALLERS
    assert cluster.why(1) == (
        "moving: transferring leadership to c: 99% of its calls come through c, "
        "and a call takes 72 ms with c, 100 ms with b, 168 ms with a as the leader"
    )


def test_a_short_burst_from_elsewhere_moves_nothing():
    cluster = Regions(["abc"])
    assert sum(cluster.call(PATIENCE - 1, c=50) + cluster.call(1, a=50) for _ in range(5)) == 0


def test_a_leader_stops_chasing_clients_that_take_turns():
    cluster = Regions(["abc"])
    assert sum(cluster.call(15, c=50) + cluster.call(15, a=50) for _ in range(20)) <= 16
    assert cluster.call(60, c=50) + cluster.call(60, a=50) >= 1
    assert cluster.leaders() == "a"


def test_equal_costs_are_balanced_within_a_region_and_between_regions():
    cluster = Regions(["abd"] * 4)
    cluster.call(30, a=50)
    assert sorted(cluster.leaders()) == list("aadd")

    cluster = Regions(["abc"] * 6, (70, 70, 70))
    cluster.call(30, a=5_000, b=5_000, c=5_000)
    assert sorted(cluster.leaders()) == list("aabbcc")


@pytest.mark.slow
def test_thousands_of_shards_follow_within_half_a_minute():
    cluster = Regions(["abc"] * 2_000)
    assert cluster.call(PATIENCE + 9, router=50) == 2_000
    assert set(cluster.leaders()) == {"c"}
    assert cluster.shards[0].leader == "a", "the system shard stays"


@pytest.mark.parametrize(
    "unfit",
    [
        lambda cluster: cluster.change("a", standing=MembershipState.DRAINING),
        lambda cluster: cluster.change("a", liveness=Liveness.SUSPECT),
        lambda cluster: cluster.fill("a"),
    ],
)
def test_a_node_that_must_not_lead_hands_over_to_the_next_best_and_gets_nothing_back(unfit):
    cluster = Regions(["acb"] * 3)
    unfit(cluster)
    assert cluster.call(3 * PATIENCE, a=50) == 3 + 1, "each shard once, and the system shard"
    assert cluster.leaders() == "bbb"


def test_the_survivors_of_a_lost_region_still_follow():
    cluster = Regions(["bca"])
    cluster.kill("a")
    del cluster.round_trips_ms["a"]
    cluster.call(2 * PATIENCE, c=50)
    assert cluster.leaders() == "c"


@pytest.mark.parametrize(
    "obstacle",
    [
        lambda cluster: cluster.round_trips_ms.pop("b"),  # a voter that has not reported yet
        lambda cluster: [
            known.update(router=0) for known in cluster.round_trips_ms.values()
        ],  # a router that is not measured yet
        lambda cluster: cluster.round_trips_ms["c"].pop("router"),
        lambda cluster: cluster.set_clocks(c=9_000) or cluster.fill("b"),
        lambda cluster: setattr(cluster, "settings", PlacementSettings(frozen_shards=(1,))),
        lambda cluster: setattr(cluster.shards[1], "held", "an operator is changing it manually"),
    ],
)
def test_a_leader_stays_if_a_distance_is_unknown_or_a_transfer_is_not_allowed(obstacle):
    cluster = Regions(["abc"])
    obstacle(cluster)
    assert cluster.call(3 * PATIENCE, router=50) == 0


def test_a_shard_that_has_left_a_busy_node_does_not_return_to_it():
    cluster = Regions(["abc"] * 2)
    measuring = int(LOAD_PERIODS_MAX * RULES.split_load_after_ms / STEP_MS)
    for shard in cluster.data:
        shard.weight = Weight(1, load_permille=200)
    assert cluster.call(measuring, a=50) == 1
    assert cluster.leaders() == "ba", "b is nearer than c"

    cluster.shards[1].weight = None
    assert cluster.call(measuring // 2, a=50) == 0, "it only looks idle"
    cluster.shards[1].weight = Weight(1, load_permille=200)
    assert cluster.call(measuring, a=50) == 0
    cluster.shards[2].weight = None
    assert cluster.call(2 * PATIENCE, a=50) == 1


def follow(following, now_ms, *reports, gateway="c", first=1, rules=RULES):
    """Plan for shards whose calls all come through one gateway. Return the new leaders, and the time of the next plan."""
    view = view_of([replace(each, callers=((gateway, 50),)) for each in reports], "abc", first=first)
    draft = Draft(replace(view, round_trips_ms=Regions(["abc"]).round_trips_ms), rules, now_ms)
    list(draft.take_in())
    list(following.order_transfers(draft, draft.looked_at))
    return "".join(order.to for order in draft.orders.values()), draft.again_ms


@pytest.mark.parametrize(
    ("reports", "options", "leaders"),
    [
        ([report("abc")] * 3, {"rules": replace(RULES, handovers_max=2)}, "cc"),
        ([report("abc", load=200)] * 2, {}, "cb"),
        ([report("abc")], {"first": 0}, ""),
        ([report("abc", committed=False)], {}, ""),
    ],
    ids=["concurrency", "load", "system shard", "changing"],
)
def test_one_plan_transfers_only_stable_data_shards_within_the_limits(reports, options, leaders):
    following = Following()
    follow(following, 0, *reports, **options)
    assert follow(following, PATIENCE_MS, *reports, **options)[0] == leaders


def test_a_held_shard_is_examined_again_when_its_hold_ends():
    following = Following()
    following.hold(1, 7_000)
    assert follow(following, 0, report("abc")) == ("", 7_000)


@pytest.mark.parametrize(("now_ms", "patience_ms"), [(101_999, 20_000), (102_000, 10_000)])
def test_patience_doubles_with_a_second_transfer_but_not_with_a_repeated_order_and_then_expires(now_ms, patience_ms):
    following = Following()
    assert [follow(following, at_ms, report("abc"))[0] for at_ms in (0, 10_000, 11_000)] == ["", "c", "c"]
    assert follow(following, 12_000, report("cab"), gateway="a") == ("", 22_000)
    assert follow(following, 22_000, report("cab"), gateway="a")[0] == "a"
    assert follow(following, now_ms, report("abc")) == ("", now_ms + patience_ms)


def test_patience_starts_again_in_a_new_term_of_the_controller():
    cluster = Regions(["abc"])
    assert cluster.call(PATIENCE, c=50) == 0
    cluster.term += 1
    assert [cluster.call(steps, c=50) for steps in (PATIENCE, 1)] == [0, 1]
