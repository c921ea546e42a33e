"""Tests for which gateway a client selects after a redirect."""

from __future__ import annotations

import itertools

from cluster.foundation.session.client_gateways import AVOID_MAX_MS, AVOID_MIN_MS, LEARNT_MAX, Gateways


def gateways(*given: str) -> Gateways:
    return Gateways(given, lambda: 0.5)


def test_addresses_take_turns_and_the_preferred_one_comes_first() -> None:
    known = gateways("a", "b", "c")
    assert [known.take() for _ in range(4)] == ["a", "b", "c", "a"]
    known.prefer("d")
    assert [known.take() for _ in range(5)] == ["d", "b", "c", "a", "d"]


def test_a_client_moves_to_the_best_listed_gateway_other_than_its_current_one() -> None:
    assert gateways("a").open_to(["a", "c", "b"], "a", 0.0) == ["c", "b"]


def test_a_client_avoids_a_gateway_that_redirected_it_for_longer_each_time() -> None:
    """Two documents, of which each gateway reaches one: both get their turn, and the client does not run to and fro."""
    known, here, now_ms, moves = gateways("a", "b"), "a", 0.0, []
    while now_ms < 120_000:
        other = "b" if here == "a" else "a"
        if known.open_to([other], here, now_ms):
            known.avoid(here, now_ms)
            moves.append(now_ms)
            here = other
        now_ms += 10
    stays = [later - earlier for earlier, later in itertools.pairwise(moves)]
    assert stays[0] == AVOID_MIN_MS
    assert max(stays) == AVOID_MAX_MS
    assert stays == sorted(stays)
    assert len(moves) < 20


def test_a_gateway_that_redirected_the_client_long_ago_is_treated_like_any_other() -> None:
    known = gateways("a")
    for now_ms in (0.0, 10.0, 20.0):
        known.avoid("b", now_ms)
    later_ms = 20.0 + 8 * AVOID_MIN_MS + AVOID_MAX_MS
    known.avoid("b", later_ms)
    assert not known.open_to(["b"], "a", later_ms + AVOID_MIN_MS - 1)
    assert known.open_to(["b"], "a", later_ms + AVOID_MIN_MS)


def test_learned_addresses_are_bounded_and_configured_ones_are_kept() -> None:
    known = gateways("a", "b")
    for number in range(100):
        known.prefer(f"learnt-{number}")
        known.avoid(f"learnt-{number}", 0.0)
    taken = {known.take() for _ in range(len(known))}
    assert len(taken) == LEARNT_MAX + 2
    assert taken >= {"a", "b", "learnt-99"}
