"""Tests for the thresholds, priorities and timers of leadership transfers, rebalancing and splits."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cluster.shard.map.map import Shard, Split
from cluster.shard.messages.placement import Weight
from cluster.shard.placement import balance, leaders, splits
from cluster.shard.placement.controller import AVOID_MS, TRANSFER_TIMEOUT_MS, Controller
from cluster.shard.placement.draft import Draft
from cluster.shard.placement.plan import NEVER, Cause, Move, State
from tests.shard.placement.executor import RULES, made
from tests.shard.placement.views import draft_of, report, view_of

STABLE_MS = RULES.balance_after_ms
PERIOD_MS = RULES.split_load_after_ms


def transfers(draft):
    return {shard: order.to for shard, order in draft.orders.items()}


def plan_at(view, *times_ms, controller=None):
    """Return the last of one controller's plans at these times."""
    controller = controller or Controller(RULES)
    return [made(controller.plan(view, now_ms)) for now_ms in times_ms][-1]


def test_mandatory_transfers_are_spread_and_limited() -> None:
    shards = ["bac", "a", "ad", *["abc"] * 4]
    draft = draft_of(shards, draining="a", down="d", rules=replace(RULES, handovers_max=3))
    list(leaders.leave_nodes(draft, list(draft.known)))

    assert transfers(draft) == {4: "c", 5: "b", 6: "c"}
    assert [draft.explained[shard].state for shard in (2, 3, 7)] == [State.BLOCKED, State.WAITING, State.WAITING]


@pytest.mark.parametrize(
    ("shards", "cluster", "expected"),
    [
        (["abc", "abc"], {}, {1: "b"}),
        (["abc", "abc", "bac", "cab"], {}, {}),
        (["abc", "abc"], {"full": "abc"}, {}),
        (["abc", "abc"], {"full": "b"}, {1: "c"}),
        (["abc", "abc", "abc", "bac"], {}, {1: "c"}),
        (["abc", "abc", report("cab", load=5)], {"full": "c"}, {1: "b"}),
        ([report("abc", load=9), report("abc", load=5), report("abc", load=7)], {}, {2: "b"}),
        ([report("abc", load=9), "abc"], {}, {2: "b"}),
        (["abc", "abc"], {"avoid": [(1, "b"), (2, "b")]}, {1: "c"}),
        ([report("abc", committed=False), report("abc", load=5)], {}, {2: "b"}),
        (["abc", report("abc", load=5), report("abc", load=6)], {"first": 0}, {1: "b"}),
        (["abc"] * 15, {}, {1: "b"}),
        (["abc"] * 16, {}, {1: "b", 2: "c"}),
        (["ab", *[report("ab", committed=False)] * 15], {"factor": 2}, {1: "b"}),
        (["ab", "ab", "bc"], {"factor": 2}, {3: "c"}),
        (["a", "a", "a", "bc", "bc"], {"factor": 2}, {4: "c"}),
        (["ab", "ab", "ba"], {"factor": 2}, {}),
    ],
)
def test_leaderships_are_evened_out_with_the_least_busy_shard_that_may_move(shards, cluster, expected) -> None:
    draft = draft_of(shards, "abc", **cluster)
    list(leaders.balance_counts(draft, draft.looked_at))
    assert transfers(draft) == expected


@pytest.mark.parametrize(
    ("shards", "expected"),
    [
        ([report("abc", load=125), report("abc", load=125)], {}),
        ([report("abc", load=125), report("abc", load=126)], {1: "b"}),
        ([report("abc", load=300), report("abc", load=62)], {}),
        ([report("abc", load=300), report("abc", load=63)], {1: "b"}),
        ([report("abc", load=100), report("abc", load=200), report("abc", load=100)], {2: "b"}),
        ([report("abc", load=200), report("abc", load=200), report("bac", load=20), "cab"], {1: "c"}),
        ([report("abc", load=200), report("abc", load=200), *["bac"] * 3, *["cab"] * 2], {1: "c"}),
        ([report("abc", load=200), report("abc", load=200), *["bac", "cab"] * 3], {}),
        ([report("abc", load=200, committed=False), report("abc", load=200)], {2: "b"}),
    ],
)
def test_load_is_transferred_only_from_an_overloaded_node_and_only_if_that_helps(shards, expected) -> None:
    draft = draft_of(shards, "abc")
    assert not leaders.balance_load(draft, draft.looked_at, due_ms=1)
    assert draft.again_ms == (1 if expected else NEVER)

    assert leaders.balance_load(draft, draft.looked_at, due_ms=0) == next(iter(expected), None)
    assert transfers(draft) == expected


@pytest.mark.parametrize(
    ("shards", "cluster", "expected"),
    [
        (["abc"], {}, []),
        (["abc", "bac"], {}, [(2, "a", "d")]),
        (["abc", "bac"], {"zones": "xyzz"}, [(1, "c", "d")]),
        (["abc", "bac"], {"draining": "a"}, [(1, "b", "d")]),
        (["bac", report("bac", load=1), report("bac", load=1)], {"first": 0}, [(1, "a", "d")]),
        (["abc", "bca", "cab"] * 4, {}, [(2, "a", "d"), (1, "b", "d")]),
        (["abc"] * 12, {"names": "abcde"}, [(1, "a", "d"), (2, "b", "e")]),
    ],
)
def test_replicas_move_from_the_fullest_to_the_emptiest_node_within_the_limits(shards, cluster, expected) -> None:
    draft = draft_of(shards, **{"names": "abcd", **cluster})
    assert made(balance.is_uneven(draft, draft.looked_at)) == bool(expected)

    list(balance.balance_replicas(draft, draft.looked_at))
    assert [(order.shard, order.leaving, order.joining) for order in draft.orders.values()] == expected


@pytest.mark.parametrize(
    ("shards", "cluster", "expected"),
    [
        (["abc+d"], {}, ("d", None)),
        (["abc+d", "abc"], {}, ("b", "d")),
        (["abc+d", "abc", "cae"], {}, ("c", "d")),
        (["abc+d", "abc"], {"draining": "b"}, ("c", "d")),
        (["abc+d", "abc"], {"zones": "xyzzw"}, ("c", "d")),
        (["abc+d", "abc"], {"zones": "xyzxw"}, "b"),
        (["abc+d", "abc"], {"full": "d"}, ("d", None)),
        (["abc+d", "abc", "abc"], {"first": 0}, ("d", None)),
    ],
)
def test_a_learner_of_an_earlier_plan_completes_its_move_only_if_that_evens_out_the_counts(shards, cluster, expected) -> None:
    (order,) = plan_at(view_of(shards, **cluster), 0).orders
    assert ((order.leaving, order.joining) if isinstance(order, Move) else order.to) == expected


def test_moves_in_progress_and_urgent_repairs_get_the_free_slots() -> None:
    plan = plan_at(view_of(["abe", "abc", "abc+d"], "abcdef", leaving="e", dead="c"), 0)
    assert [(order.shard, order.cause) for order in plan.orders] == [(2, Cause.UNSAFE), (3, Cause.UNSAFE)]
    assert plan.shards[1].queued


def test_a_target_that_does_not_take_over_is_avoided_for_a_while() -> None:
    view, controller = view_of(["abc"], draining="a"), Controller(replace(RULES, balance_after_ms=0))
    for now_ms, to, again_ms in (
        (10, "b", 10 + TRANSFER_TIMEOUT_MS),
        (9 + TRANSFER_TIMEOUT_MS, "b", 10 + TRANSFER_TIMEOUT_MS),
        (10 + TRANSFER_TIMEOUT_MS, "b", 11 + TRANSFER_TIMEOUT_MS),
        (9 + TRANSFER_TIMEOUT_MS + AVOID_MS, "c", 9 + 2 * TRANSFER_TIMEOUT_MS + AVOID_MS),
        (10 + TRANSFER_TIMEOUT_MS + AVOID_MS, "b", 10 + 2 * TRANSFER_TIMEOUT_MS + AVOID_MS),
    ):
        plan = plan_at(view, now_ms, controller=controller)
        assert (plan.orders[0].to, plan.again_ms) == (to, again_ms)


def test_a_controller_warms_up_once_per_term() -> None:
    controller, silent = Controller(RULES), view_of(["abc"] * 8 + [None] * 2)
    assert plan_at(silent, RULES.warm_up_ms - 1, controller=controller).again_ms == RULES.warm_up_ms
    assert not plan_at(view_of(["abc"] * 9 + [None]), 1, controller=controller).standstill
    assert not plan_at(silent, 2, controller=controller).standstill

    later = replace(silent, term=2, led_since_ms=3)
    assert plan_at(later, RULES.warm_up_ms + 2, controller=controller).standstill
    assert not plan_at(later, RULES.warm_up_ms + 3, controller=controller).standstill


@pytest.mark.parametrize("change", [{"suspect": "e"}, {"draining": "e"}, {"full": "e"}, {}], ids=str)
def test_rebalancing_waits_after_a_change_of_a_node_or_of_the_term(change) -> None:
    controller = Controller(RULES)
    assert plan_at(view_of(["abc"] * 2), 0, STABLE_MS, controller=controller).orders

    view = replace(view_of(["abc"] * 2, **change), term=1 if change else 2)
    plan = plan_at(view, STABLE_MS, 2 * STABLE_MS - 1, controller=controller)
    assert (plan.orders, plan.uneven, plan.again_ms) == ((), True, 2 * STABLE_MS)
    assert plan_at(view, 2 * STABLE_MS, controller=controller).orders


def test_a_split_for_load_waits_for_the_measurements_after_an_election_and_after_a_split() -> None:
    busy, controller = report("abc", load=250), Controller(RULES)
    for view, from_ms, wait_ms in (
        (view_of([busy], "abc"), 0, PERIOD_MS / 6),
        (replace(view_of([busy], "abc"), term=2), 10 * PERIOD_MS, PERIOD_MS / 6),
        (replace(view_of([busy, "bac"], "abc"), term=2), 20 * PERIOD_MS, 2.5 * PERIOD_MS),
    ):
        plan = plan_at(view, from_ms, from_ms + wait_ms - 1, controller=controller)
        assert (plan.splits, plan.again_ms) == ((), from_ms + wait_ms)
        assert "waiting for the load" in plan.shards[1].why
        assert plan_at(view, from_ms + wait_ms, controller=controller).splits


def test_a_transfer_for_load_waits_for_the_measurements_after_an_election_and_after_the_last_one() -> None:
    view = replace(view_of([report("abc", load=200), report("abc", load=200), "bac", "cab"], "abc"), led_since_ms=7)
    controller = Controller(RULES)
    for due_ms in (7 + 2.5 * PERIOD_MS, 7 + 5 * PERIOD_MS):
        assert not plan_at(view, due_ms - STABLE_MS, due_ms - 1, controller=controller).orders
        assert plan_at(view, due_ms, controller=controller).orders


def test_each_node_is_summarized_with_the_reason_why_it_is_special() -> None:
    states = {"leaving": "ah", "draining": "bi", "down": "c", "full": "e", "skewed": "f", "timely": "abdeg"}
    settings = {"maintenance": "d", "maintenance_until_ms": 1_000_007, "frozen": True}
    plan = plan_at(view_of(["abc", "bac", "bag"], "abcdefghi", settings=settings, **states), 3)
    remarks = ["3 replicas left", "2 leaderships left", "dead", "maintenance", "full", "clock", "", "no replicas", "no lead"]
    for summary, remark in zip(plan.nodes.values(), remarks, strict=True):
        assert remark in summary.why if remark else not summary.why
    assert (plan.nodes["a"].replicas, plan.nodes["a"].leads, plan.again_ms) == (3, 1, 10)

    assert "2 shards have not reported" in plan_at(view_of(["abc", None, None], leaving="e"), 0).nodes["e"].why


def oversized(size=0.0, documents=0.0, at=5):
    return report("abc", weight=Weight(1, int(documents * RULES.split_documents), int(size * RULES.split_bytes), at))


@pytest.mark.parametrize(
    ("shards", "cluster", "expected"),
    [
        ([oversized(1, 1), oversized(2, 2, at=0)], {}, []),
        ([oversized(2), oversized(documents=3), oversized(2.5)], {}, [2, 3]),
        ([oversized(documents=2), oversized(2), oversized(2)], {}, [1, 2]),
        ([oversized(2), oversized(3), report("abc", load=625)], {}, [2, 3]),
        ([oversized(2), oversized(3), report("abc", load=375)], {}, [2, 1]),
        ([oversized(2), oversized(2)], {"first": 0}, [1]),
        ([oversized(2)], {"suspect": "c"}, []),
    ],
)
def test_the_shards_that_exceed_a_limit_the_most_are_split_first(shards, cluster, expected) -> None:
    draft = draft_of(shards, rules=replace(RULES, splits_max=2), **cluster)
    splits.order_splits(draft, draft.looked_at, dict.fromkeys(splits.relieved_by_split(draft, draft.looked_at), 0))
    assert [split.shard for split in draft.splits] == expected


def test_planned_splits_count_toward_the_maximum_number_of_shards(monkeypatch) -> None:
    monkeypatch.setattr(splits, "SHARDS_MAX", 5)
    view = replace(view_of(["abc", *[oversized(2)] * 3], first=0), splits=(Split(1, 5, 4),))
    plan = plan_at(view, 0, controller=Controller(replace(RULES, splits_max=9)))
    assert [split.shard for split in plan.splits] == [2]
    assert [plan.shards[shard].state for shard in (1, 2, 3)] == [State.SPLITTING, State.SPLITTING, State.BUSY]


@pytest.mark.parametrize(
    ("first", "widths", "cluster", "expected"),
    [
        ("abc", (76, 100), {}, [(1, 48)]),
        ("abc", (75, 100), {}, [(2, 135)]),
        ("abc", (1, 1), {}, []),
        ("abc", (100, 10), {"settings": {"frozen_shards": (1,)}}, [(2, 115)]),
        ("abc+d", (100, 100), {}, [(2, 160)]),
        ("abd", (100, 100), {"full": "d"}, [(2, 160)]),
        ("abc", (100, 100, 100), {"full": "de"}, []),
    ],
)
def test_a_wide_idle_range_is_halved_while_a_node_has_no_shard(first, widths, cluster, expected) -> None:
    ranges = [Shard(at + 1, 10 + sum(widths[:at]), 10 + sum(widths[: at + 1]), 1, ()) for at in range(len(widths))]
    view = replace(view_of([first, "abc", "abc"], **cluster), ranges=tuple(ranges))
    draft = Draft(view, replace(RULES, shard_per_node=True), 0)
    list(draft.take_in())

    assert [splits.order_growth(draft), splits.order_growth(draft)] == [bool(expected), False]
    assert [(split.shard, split.at) for split in draft.splits] == expected
    assert list(draft.explained) == [shard for shard, _ in expected]


@pytest.mark.parametrize(
    ("hosts", "down", "expects_hosts", "waits"),
    [
        ("xxxxx", "", True, True),
        ("xxxxy", "e", True, True),
        ("xxxxy", "", True, False),
        ("xxxxx", "", False, False),
        ("", "", True, False),
    ],
)
def test_a_cluster_that_is_left_with_one_host_is_not_rebalanced(hosts, down, expects_hosts, waits) -> None:
    view = replace(view_of(["ab"] * 4, hosts=hosts, down=down, factor=2), expects_hosts=expects_hosts)
    assert bool(plan_at(view, 0, STABLE_MS).orders) != waits


def test_nothing_is_rebalanced_while_a_shard_is_unknown_or_the_cluster_grows() -> None:
    assert plan_at(view_of(["abc"] * 9 + [None]), 0, STABLE_MS).orders == ()

    view = replace(view_of(["abc"] * 2), ranges=(Shard(1, 0, 10, 1, ()), Shard(2, 10, 20, 1, ())))
    plan = plan_at(view, 0, STABLE_MS, controller=Controller(replace(RULES, shard_per_node=True)))
    assert (len(plan.splits), plan.orders) == (1, ())
