"""Tests for the admin calls that freeze the placement of shards."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

from cluster.node.admin.context import AdminContext
from cluster.node.admin.shards.placement import freeze_placement
from cluster.shard.system.program import SystemInstance, SystemProgram
from tests.shard.system.node_commands import MAP, begun
from tests.shard.system.system_commands import run


class Node:
    """A node that learns what is decided only when it waits for that."""

    def __init__(self, program: SystemProgram, instance: SystemInstance) -> None:
        self.program = program
        self.instance = instance
        self.current = instance.metadata
        core = SimpleNamespace(metadata=self, routing=SimpleNamespace(map=MAP))
        self.context = cast(AdminContext, SimpleNamespace(core=core, system_document=self, freezing=asyncio.Lock()))

    async def send(self, channel: str, payload: dict[str, Any]) -> dict[str, Any]:
        await asyncio.sleep(0)
        before = self.instance.metadata
        run(self.program, self.instance, channel, **payload)
        return {"version": self.instance.metadata.version, "changed": self.instance.metadata is not before}

    async def wait_for_version(self, version: int) -> None:
        self.current = self.instance.metadata

    async def freeze(self, shard: int, *, frozen: bool = True) -> None:
        await freeze_placement(self.context, {"shard_id": shard, "frozen": frozen})


async def test_shards_that_are_frozen_at_the_same_time_or_at_other_nodes_stay_frozen() -> None:
    program, instance = begun()
    first, second = Node(program, instance), Node(program, instance)
    await asyncio.gather(first.freeze(1), first.freeze(2))
    assert instance.metadata.placement.frozen_shards == (1, 2)
    await second.freeze(1, frozen=False)
    assert instance.metadata.placement.frozen_shards == (2,)
