"""Gives each test an empty instance cache."""

import pytest

from cluster.documents.wasm.engine import instance_cache


@pytest.fixture(autouse=True)
def _empty_cache():
    """The cache is global, and modules of earlier tests may still hold its slots and pages."""
    for each in instance_cache._keeping:
        each._kept.clear()
