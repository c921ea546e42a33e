"""Tests for the search with which `moot bench flood` finds a rate limit."""

from __future__ import annotations

import pytest

from chaos.bench.flood import find_limit


@pytest.mark.parametrize(
    ("unlimited_per_s", "highest_that_holds", "expected"),
    [(24_000, 9_000, 8_000), (24_000, 7_999, 4_000), (24_000, 1_500, 1_000), (24_000, 0, 250), (6, 0, 1), (0, 0, 1)],
)
async def test_the_limit_is_halved_until_it_holds_but_never_to_zero(unlimited_per_s, highest_that_holds, expected) -> None:
    async def holds(limit: int) -> bool:
        return limit <= highest_that_holds

    assert await find_limit(unlimited_per_s, holds) == expected
