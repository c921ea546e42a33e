"""Tests that the fast path of `sum` for integers gives the same result as sequential addition."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import reduce

from hypothesis import example, given
from hypothesis import strategies as st

from cluster.documents.sandbox.author_builtins import _sum
from cluster.documents.sandbox.operators import NUMBER_END, add

NUMBERS = st.integers(-9, 9) | st.booleans() | st.integers(1 - NUMBER_END, NUMBER_END - 1)


def outcome(adds: Callable[[Iterable[int], int], int], numbers: list[int], start: int) -> int | str:
    try:
        return adds(numbers, start)
    except OverflowError as error:
        return str(error)


@given(st.lists(NUMBERS), NUMBERS)
@example([NUMBER_END - 1, 1, -1], 0)
@example([1, -1], NUMBER_END - 1)
def test_a_sum_matches_sequential_addition_even_if_one_step_is_too_large(numbers: list[int], start: int) -> None:
    expected = outcome(lambda numbers, start: reduce(add, numbers, start), numbers, start)
    assert outcome(_sum, numbers, start) == expected
