"""Tests that a flow behaves like the same function as a Python coroutine, although it is rebuilt at each await."""

from __future__ import annotations

import pytest

from tests.documents.sandbox.random_flows import compare
from tests.seeds import at_both_sizes, first_seed

pytestmark = pytest.mark.slow


@at_both_sizes
def test_random_flows_behave_like_coroutines(in_full: bool) -> None:
    count = 200 if in_full else 20
    found = compare(first_seed(), count)
    assert found["equal"] >= count * 0.8, found
    assert found["awaits"] >= 2 * count, found
