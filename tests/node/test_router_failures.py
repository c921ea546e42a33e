"""Tests that the failures of gates that a router runs reach a member."""

import asyncio
from unittest.mock import Mock

from cluster.ids import DocumentId
from cluster.node import router_failures
from cluster.node.core.routers import check_routed
from cluster.shard.model.failures import HandlerFailure


async def test_a_member_records_the_latest_failure_of_each_known_space(monkeypatch):
    monkeypatch.setattr(router_failures, "PAUSE_S", 0)
    handlers, recorded, relay = {}, asyncio.Queue(), router_failures.FailureRelay()
    metadata = Mock(find_space=lambda space: None if space == "unknown" else space)
    router_failures.serve_failures(Mock(serve_bytes=handlers.__setitem__), metadata, recorded.put_nowait)

    async def ask(operation, timeout_ms):
        check_routed(operation)
        if b"lost" in operation.payload:
            raise TimeoutError
        await handlers[operation.channel](operation.payload)

    spaces = ("lost", "noisy", "unknown", "noisy", "quiet")
    noted = [
        HandlerFailure("e", DocumentId(space, ""), 0, 0, "gate Board", "ann@acme", at, "KeyError")
        for at, space in enumerate(spaces)
    ]
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(relay.run(ask))
        for failure in noted:
            relay.note(failure)
        assert [await recorded.get(), await recorded.get()] == noted[-2:]
        running.cancel()
