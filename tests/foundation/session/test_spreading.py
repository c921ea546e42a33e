"""Tests for which clients a gateway asks to move to another gateway."""

from __future__ import annotations

import random
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.foundation.session.spreading import RULES, SpreadRules, clients_to_move

LONG_AGO_MS, NOW_MS = 0.0, RULES.stays_ms


def moves(own: int, *others: int, rules: SpreadRules = RULES, seed: int = 1) -> Counter[str]:
    """How many of its own clients a gateway sends to each of the others, which have so many."""
    served = [(f"g{number}", count) for number, count in enumerate(others)]
    asked = clients_to_move(dict.fromkeys(range(own), LONG_AGO_MS), served, NOW_MS, random.Random(seed), rules)
    assert len({client for client, _ in asked}) == len(asked), "nobody is asked twice"
    return Counter(gateway for _, gateway in asked)


def test_a_handful_of_clients_stays_where_it_is() -> None:
    for own in range(48):
        assert not moves(own, 0, 0)
    assert moves(100, 0, 0)


def test_evenly_loaded_gateways_redirect_no_client() -> None:
    assert not moves(1200, 1000, 1000)
    assert not moves(1200, 1000, 800)
    assert not moves(10_000)


def test_few_clients_are_redirected_at_a_time_and_most_go_to_the_least_loaded_gateway() -> None:
    asked = moves(9000, 3000, 0)
    assert asked.total() == RULES.asked_max
    assert asked["g1"] > 2 * asked["g0"] > 0
    assert moves(9000, 5000, 0).keys() == {"g1"}, "one that has its share gets nobody"


def test_a_recently_connected_or_redirected_client_is_left_alone() -> None:
    since_ms = {"old": 0.0} | {str(number): 1.0 for number in range(999)}
    asked = clients_to_move(since_ms, [("g", 0)], NOW_MS, random.Random(1))
    assert asked == [("old", "g")]


def test_gateways_behind_one_load_balancer_count_each() -> None:
    asked = clients_to_move(dict.fromkeys(range(100), LONG_AGO_MS), [("balancer", 20)] * 4, NOW_MS, random.Random(1))
    assert asked == [(client, "balancer") for client in range(64)]


@pytest.mark.slow
@given(st.lists(st.integers(0, 3000), min_size=2, max_size=6), st.integers(0, 1000))
def test_all_gateways_converge_to_an_even_load(counts: list[int], seed: int) -> None:
    """Each knows of the others what was true one round ago. The clients may all be asked again at once here."""
    known = list(counts)
    for step in range(200):
        asked = [moves(own, *known[:place], *known[place + 1 :], seed=seed + step) for place, own in enumerate(counts)]
        if not any(asked) and known == counts:
            break
        known = list(counts)
        for place, sent in enumerate(asked):
            for gateway, count in sent.items():
                number = int(gateway[1:])
                counts[number if number < place else number + 1] += count
            counts[place] -= sent.total()
    else:
        raise AssertionError(f"clients still move: {counts}")
    share = sum(counts) / len(counts)
    assert max(counts) - share <= max(RULES.surplus_min, share * RULES.surplus_share)
