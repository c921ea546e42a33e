"""Tests that the portable sort matches Python's own wherever that order is defined."""

import functools

from hypothesis import given
from hypothesis import strategies as st

from cluster.documents.portable.sorting import is_totally_ordered, sort


@given(st.lists(st.integers(0, 5), max_size=40), st.booleans())
def test_the_sort_is_stable_in_both_directions(ranks, reverse):
    items = list(enumerate(ranks))
    expected = sorted(items, key=lambda item: item[1], reverse=reverse)
    sort(items, functools.cmp_to_key(lambda left, right: left[1] - right[1]), reverse)
    assert items == expected


def test_input_that_is_in_order_takes_one_comparison_for_each_item():
    compared = []
    sort(list(range(1000)), functools.cmp_to_key(lambda left, right: compared.append(left) or left - right))
    assert len(compared) == 999


def test_only_plain_values_are_left_to_the_interpreter():
    assert is_totally_ordered([(1, "a", [2.5]), (0, "b", [])])
    assert not is_totally_ordered([(1, "a", [float("nan")])])
    assert not is_totally_ordered([frozenset(), frozenset("a")])
