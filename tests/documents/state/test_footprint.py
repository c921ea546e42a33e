"""Tests the estimate of a value's memory."""

from sys import getsizeof

import pytest

from cluster.documents.state.footprint import overhead


@pytest.mark.parametrize(("value", "numbers"), [([1.5, 2.5], 2), ((1.5,), 1), ({1.5: 2.5, 3.5: 4.5}, 4)])
def test_a_container_counts_itself_and_its_contents(value, numbers):
    assert overhead(value) == getsizeof(value) + numbers * getsizeof(1.5)
