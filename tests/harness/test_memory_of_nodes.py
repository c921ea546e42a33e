"""Tests that the memory which earlier tests have left does not count against a node or router in this process."""

from __future__ import annotations

from types import SimpleNamespace

import psutil
import pytest

from tests.node.membership.founding import a_cluster
from tests.node.routers import a_router

LEFT_BYTES = 8 << 30


@pytest.mark.slow
async def test_a_large_heap_makes_no_full_collection_due(tmp_path, monkeypatch):
    monkeypatch.setattr(psutil.Process, "memory_info", lambda _: SimpleNamespace(rss=LEFT_BYTES))
    async with a_cluster(tmp_path) as (node, join), a_router(join) as (router, _):
        for collector in (node.loop.collector, router.loop.collector):
            assert not collector._is_full_collection_due(LEFT_BYTES, 0)
            assert collector.full_collections == 0
