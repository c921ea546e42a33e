"""Tests for the cells and copysets of a large cluster, and for the rounds in which its shards move there."""

from __future__ import annotations

import random
from collections import Counter
from string import ascii_lowercase

import pytest

from cluster.shard.placement import copyset_rebalancer
from cluster.shard.placement.copyset_rebalancer import CopysetRebalancer
from cluster.shard.placement.copysets import assign, fill_cells, find_cells
from cluster.shard.placement.plan import Cause, State
from tests.seeds import seeds
from tests.shard.placement.executor import RULES, made
from tests.shard.placement.views import draft_of, report

NINE, TEN = ascii_lowercase[:9], ascii_lowercase[:10]


def copysets(text):
    return Counter(map(tuple, text.split()))


def rebalance(rebalancer, draft):
    """Return the moves of one plan."""
    rebalancer.observe(draft)
    list(rebalancer.rebalance(draft, [shard for shard in draft.looked_at if shard not in draft.explained]))
    return [order for order in draft.orders.values() if order.cause is Cause.REPLICAS]


def settle(shards, names, **cluster):
    """Execute plans until none has a move. Returns the final voters and all moves."""
    shards, rebalancer, moves = list(shards), CopysetRebalancer(), []
    for _ in range(200):
        draft = draft_of(shards, names, **cluster)
        orders = rebalance(rebalancer, draft)
        assert made(rebalancer.is_uneven(draft_of(shards, names, **cluster), [])) == bool(orders)
        if not orders:
            return ["".join(sorted(voters)) for voters in shards], moves

        assert max(Counter(order.joining for order in orders).values()) <= RULES.moves_in_max
        assert max(Counter(shards[order.shard - 1][0] for order in orders).values()) <= RULES.moves_out_max
        for order in orders:
            before = shards[order.shard - 1]
            after = shards[order.shard - 1] = before.replace(order.leaving, order.joining)
            assert len(set(after)) == len(before)
            assert draft.crowding(tuple(after)) <= draft.crowding(tuple(before))
        moves += orders
    raise AssertionError("rebalancing does not terminate")


@pytest.mark.parametrize(
    ("names", "labels", "used", "cells"),
    [
        ("abcdef", {}, "", "abc def"),
        ("ab", {}, "", ""),
        ("abcdef", {}, "abc ade ade", "ade bcf"),
        ("abcdef", {"zones": "xxyyzz"}, "abc", "ace bdf"),
        ("abcdef", {"zones": "xyzxxx"}, "", "abcdef"),
        ("abcdefghi", {}, "abc abc adh", "abc dhe fgi"),
        ("abcdefghi", {"zones": "vwxxxyyzz"}, "", "cfh abd egi"),
        ("abcdef", {"hosts": "wxyyzz"}, "", "ace bdf"),
        ("abcdefg", {}, "abc abc def def deg", "abc defg"),
        ("abcdefg", {"hosts": "xyzuvwx"}, "abc def", "abc defg"),
        ("abcdefgh", {}, "abc abc abc def def def deg deh deh", "abcg defh"),
    ],
)
def test_cells_keep_the_most_used_copysets_and_separate_zones_and_hosts(names, labels, used, cells) -> None:
    draft = draft_of([], names if len(names) > 2 else "abc", **labels)
    found = made(find_cells(draft, list(names), copysets(used)))
    assert sorted(map(sorted, found)) == sorted(map(sorted, cells.split()))


@pytest.mark.parametrize(
    ("current", "cells", "shards", "pinned", "layout"),
    [
        ("", "abcd", 4, "", "abc abd acd bcd"),
        ("", "abc def", 4, "aa", "abc def def def"),
        ("def def", "abc def", 3, "", "abc def def"),
        ("", "abc def", 1, "aadef", "def"),
    ],
)
def test_each_shard_goes_to_the_least_loaded_nodes_of_any_cell(current, cells, shards, pinned, layout) -> None:
    draft, counts = draft_of(current.split(), "abcdef"), Counter(pinned)
    assert made(fill_cells(draft, [list(cell) for cell in cells.split()], shards, counts)) == copysets(layout)
    assert counts == Counter(pinned)


def test_the_shards_that_need_the_fewest_moves_are_assigned_first() -> None:
    current, layout = dict(enumerate(map(tuple, ["xyz", "gxy", "dex", "abc", "abc"]))), copysets("jkl ghi def abc abd")
    destinations = made(assign(current, layout, 3))
    assert [(shard, "".join(nodes)) for shard, nodes in destinations.items()] == [
        (2, "def"),
        (4, "abd"),
        (1, "ghi"),
        (0, "jkl"),
    ]
    assert layout.total() == 5


def test_new_nodes_form_cells_of_their_own_with_no_more_moves_than_necessary() -> None:
    shards, moves = settle(["abc", "bca", "cab"] * 3, NINE, zones="xyz" * 3)
    assert (Counter(shards), len(moves)) == ({"abc": 3, "def": 3, "ghi": 3}, 18)
    assert all(", ".join(shards[move.shard - 1]) in move.why for move in moves)


def test_a_single_new_node_shares_shards_with_one_cell_only() -> None:
    shards, _ = settle(["abc", "def", "ghi"] * 4, TEN)
    assert len(set("".join(voters for voters in shards if "j" in voters))) == 4
    assert set(Counter("".join(shards)).values()) == {3, 4}


@pytest.mark.parametrize(
    ("shards", "names", "cluster"),
    [
        (["abc", "def", "ghi", "adg", "beh", "cfi"], NINE, {}),
        (["abc", "abj"] * 2 + ["def", "ghi"] * 4, TEN, {"zones": "xyzxyzxyzz"}),
        (["abc", "def", "ghi", "jkl"] * 3, ascii_lowercase[:12], {"draining": "l"}),
    ],
    ids=["scattered", "unequal zones", "drained"],
)
def test_a_cluster_that_no_round_would_improve_stays_as_it_is(shards, names, cluster) -> None:
    assert settle(shards, names, **cluster)[1] == []


@pytest.mark.parametrize(
    ("shards", "names", "cluster", "in_rounds"),
    [
        (["abc"] * 4, NINE[:8], {}, False),
        (["ab"] * 4, NINE[:6], {"factor": 2}, True),
        (["a"] * 4, NINE, {"factor": 1}, False),
        (["abc"] * 6, TEN, {"full": "a"}, False),
        (["abc"] * 6 + ["def"] * 3, TEN, {"full": "a"}, True),
    ],
)
def test_small_clusters_and_those_with_many_immovable_shards_are_balanced_by_count(shards, names, cluster, in_rounds) -> None:
    moves = rebalance(CopysetRebalancer(), draft_of(shards, names, **cluster))
    assert {"assigns" in move.why for move in moves} == {in_rounds}


def test_an_expensive_round_is_cut_short_and_the_rest_is_balanced_by_count(monkeypatch) -> None:
    scattered = ["abc", "def", "ghi", "adg", "beh", "cfi", "aei", "bfg", "cdh"] * 2
    full_round = settle(scattered, TEN)[1]
    monkeypatch.setattr(copyset_rebalancer, "COST_FACTOR_MAX", 0)
    shards, moves = settle(scattered, TEN)

    assert all("assigns" in move.why for move in full_round)
    assert len(moves) < len(full_round)
    assert set(Counter("".join(shards)).values()) == {5, 6}


@pytest.mark.parametrize(("first", "starts"), [(0, True), (1, False)])
def test_a_round_waits_for_the_repairs_of_data_shards(first, starts) -> None:
    draft = draft_of(["ab", *["abc"] * 6], NINE, first=first)
    draft.move(first, None, "c", Cause.UNSAFE, "")
    assert bool(rebalance(CopysetRebalancer(), draft)) == starts


def test_a_round_continues_its_moves_and_drops_those_of_blocked_shards() -> None:
    rebalancer = CopysetRebalancer()
    moves = rebalance(rebalancer, draft_of(["abc"] * 3, NINE))
    assert [(move.shard, move.leaving, move.joining) for move in moves] == [(2, "b", "d"), (3, "b", "g")]

    draft = draft_of(["abc", report("adc", committed=False), "abc+g"], NINE)
    draft.explain(3, State.FROZEN, "")
    assert [rebalancer.voter_to_replace(draft, 2, joining) for joining in "deg"] == [None, "c", None]
    assert rebalance(rebalancer, draft) == []
    assert ["assigns" in rebalancer.why(shard, "b", "g") for shard in (2, 3)] == [True, False]


@pytest.mark.parametrize(
    ("shards", "cluster", "kept"),
    [(3, {}, True), (4, {}, False), (3, {"full": "i"}, False), (3, {"zones": "xyz" * 3}, False), (3, {"factor": 2}, False)],
)
def test_a_round_is_abandoned_when_its_conditions_change(shards, cluster, kept) -> None:
    rebalancer = CopysetRebalancer()
    rebalance(rebalancer, draft_of(["abc"] * 3, NINE))
    rebalancer.observe(draft_of(["abc"] * shards, NINE, **cluster))
    assert ("assigns" in rebalancer.why(2, "b", "d")) == kept


@pytest.mark.parametrize("seed", seeds(range(4)))
def test_rebalancing_keeps_the_limits_and_ends_with_a_layout_that_a_new_controller_accepts(seed) -> None:
    source = random.Random(seed)
    for _ in range(2):
        names = ascii_lowercase[: source.randint(9, 13)]
        zones = ("xyz" * 5)[: len(names)]
        before = ["".join(source.choice(names[zone:6:3]) for zone in range(3)) for _ in range(source.randint(8, 14))]

        shards, _ = settle(before, names, zones=zones)
        assert max(Counter("".join(shards)).values()) <= -(-len(shards) // (len(names) // 3))
        assert settle(shards, names, zones=zones)[1] == []


def test_a_placement_that_no_round_improves_is_evaluated_again_only_under_new_conditions() -> None:
    shards, rebalancer = ["abc", "abj"] * 2 + ["def", "ghi"] * 4, CopysetRebalancer()
    steps = []
    for _ in range(2):
        draft = draft_of(shards, TEN, zones="xyzxyzxyzz")
        rebalancer.observe(draft)
        steps.append(len(list(rebalancer.rebalance(draft, []))))
    assert steps[1] <= steps[0] - len(shards), "no layout is computed"
    assert rebalance(rebalancer, draft_of(shards, TEN))
