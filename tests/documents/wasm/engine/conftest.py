"""Gives each test an empty instance cache."""

import pytest


@pytest.fixture(autouse=True)
def _empty_cache():
    """The cache is global, and modules of earlier tests may still hold its slots and pages."""
    pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")
    from cluster.documents.wasm.engine import instance_cache

    for each in instance_cache._keeping:
        each._kept.clear()
