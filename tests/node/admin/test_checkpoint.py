"""Tests for manually triggered checkpoints."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from types import SimpleNamespace
from typing import cast

from cluster.errors import Overloaded
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId
from cluster.node.admin.context import AdminContext
from cluster.node.admin.spaces.documents import checkpoint
from tests.node.core.world import World


async def test_records_are_durable_although_the_storage_engine_stalled() -> None:
    world = World(shards=1)
    client = world.start()
    assert client.insist(Kind.CREATE, "a").failure is None
    assert client.insist(Kind.SEND, "a", "add", {"amount": 4}).failure is None
    node = world.leader("a")
    cache = node.core.replicas[node.core.routing.shard_of("tally", "a")].cache
    record = cache.get("tally", "a").record()
    assert cache.read_checkpoint(DocumentId("tally", "a")) != record
    loop = SimpleNamespace(turns=0, run_long=lambda work: work())

    def wake() -> None:
        """The loop of a node waits until the stall is over."""
        node.engine.refuse_writes(None)
        node.turn()
        loop.turns += 1

    loop.wake = wake
    node.engine.refuse_writes(Overloaded("the storage engine stalls"))
    context = cast(AdminContext, SimpleNamespace(core=node.core, engine=node.engine, loop=loop))
    assert (await checkpoint(context, {"shard_id": None}))["records"] >= 1
    assert cache.read_checkpoint(DocumentId("tally", "a")) == record
    assert node.unsynced_batches == 0


async def test_the_node_takes_a_turn_after_each_slice(monkeypatch) -> None:
    loop = SimpleNamespace(turns=0, run_long=lambda work: work())

    def turn() -> None:
        loop.turns += 1

    def save_in_slices(shard: None) -> Iterator[int]:
        for number in range(3):
            assert loop.turns == number
            yield 2

    async def make_durable(context: AdminContext) -> None:
        pass

    loop.wake = lambda: asyncio.get_running_loop().call_soon(turn)
    core = SimpleNamespace(replica_set=SimpleNamespace(save_in_slices=save_in_slices))
    monkeypatch.setattr("cluster.node.admin.spaces.documents.make_durable", make_durable)
    assert await checkpoint(cast(AdminContext, SimpleNamespace(core=core, loop=loop)), {"shard_id": None}) == {"records": 6}
