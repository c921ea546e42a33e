"""Tests that the searches of a deployment reach every document, however they are divided into slices and calls."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from cluster.errors import CodeMissing
from cluster.node.admin.leader_messages import FIND_HELD
from cluster.node.admin.spaces import searches
from cluster.shard import pending_handlers
from cluster.shard.model.code.deployments import Plan
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.persistence import slice_budget
from tests.node.core.alarm_cluster import clocks, leader_of, make, send

KEYS = "abcde"
HOUR_MS = 3_600_000


class Context:
    """The admin context of a node whose documents each have an alarm, and are not in memory. Only the last has an ask."""

    def __init__(self):
        world, self.client = clocks(nodes=1, shards=1, cache_bytes_max=1)
        for key in KEYS:
            make(self.client, key)
            send(self.client, key, "arm", name="late", after_ms=2 * HOUR_MS)
        send(self.client, KEYS[-1], "ask", who="bob", question="why", within_ms=3 * HOUR_MS)
        world.run(7_000)
        self.world, self.core = world, leader_of(world, "a").core
        self.leaders, self.code = SimpleNamespace(call=self.call), SimpleNamespace(run_long=self.run_long)
        self.slices = self.calls = 0

    async def run_long(self, work):
        self.slices += 1
        return work()

    async def call(self, method, shard, request):
        self.calls += 1
        serve = searches.find_held_as_leader if method is FIND_HELD else searches.find_pending_as_leader
        return await serve(self, request)

    async def find_held(self):
        return await searches.find_held(self, self.core.metadata.space("clock"), ["rung", "asked"], Plan())


@pytest.mark.parametrize(("limit", "indexed_max"), [("ROWS_MAX", 1), ("BYTES_MAX", 100)])
async def test_a_search_finds_exactly_what_documents_use(monkeypatch, limit, indexed_max):
    context = Context()
    monkeypatch.setattr(slice_budget, limit, 1)
    monkeypatch.setattr(pending_handlers, "INDEXED_MAX", indexed_max)
    monkeypatch.setattr(searches, "SLICES_PER_CALL", 2)

    assert await searches.find_pending(context, "clock", frozenset({"ring", "told", "unused"})) == {"ring", "told"}
    assert (context.slices, context.calls) == (len(KEYS) + 1, 3), "each slice has one document"
    assert await context.find_held() == ["asked"]


@pytest.mark.parametrize("indexed_max", [1, 100])
def test_a_document_that_becomes_due_earlier_during_the_search_is_found(monkeypatch, indexed_max):
    context = Context()
    monkeypatch.setattr(slice_budget, "ROWS_MAX", 1)
    monkeypatch.setattr(pending_handlers, "INDEXED_MAX", indexed_max)
    cache = context.core.replicas[context.core.routing.shard_of("clock", "a")].cache
    scan = pending_handlers.HandlerScan(cache, "clock", frozenset({"told"}))
    scan.advance(cache)

    send(context.client, KEYS[-1], "arm", name="early", after_ms=HOUR_MS)
    context.world.run(7_000)
    for _ in KEYS:
        scan.advance(cache)
    assert scan.found == {"told"}


async def test_missing_code_is_not_reported_as_a_value(monkeypatch):
    def missing(programs, code_hash):
        raise CodeMissing("it is being fetched")

    context = Context()
    monkeypatch.setattr(ProgramCache, "get", missing)
    with pytest.raises(CodeMissing):
        await context.find_held()


async def test_a_search_lets_other_work_run_between_its_slices():
    context = Context()
    slices_before = []
    asyncio.get_running_loop().call_soon(lambda: slices_before.append(context.slices))
    await searches.find_pending(context, "clock", frozenset({"unused"}))
    assert slices_before == [1]
