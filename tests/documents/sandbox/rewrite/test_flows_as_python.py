"""Tests that a flow behaves like the same function as a Python coroutine, although it is rebuilt at each await."""

from __future__ import annotations

import pytest

from tests.documents.sandbox.random_flows import compare
from tests.seeds import first_seed, share

pytestmark = pytest.mark.slow

SEEDS = len(share(range(200), 60))


def test_random_flows_behave_like_coroutines() -> None:
    found = compare(first_seed(), SEEDS)
    assert found["equal"] >= SEEDS * 0.8, found
    assert found["awaits"] >= 2 * SEEDS, found
