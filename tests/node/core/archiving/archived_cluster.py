"""Simulated clusters with an archive and cold storage."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from cluster.foundation.session.operations import Kind
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.shard.model.document import STUB_FORMAT, decode_head
from tests.node.core.archiving.store import Store, started
from tests.node.core.tally import session_id
from tests.node.core.world import Client, World

COLD_MS = 1_000.0
COLD = ArchiveConfig(every_ms=100, base_every_ms=300, cold_after_ms=COLD_MS, cold_bytes_min=0)


def is_cold(world: World, key: str) -> bool:
    """Whether no node has the state of a document."""
    return {decode_head(record).format for record in world.records(key)} == {STUB_FORMAT}


def with_cold(key: str = "a", **more: object) -> tuple[World, Store, Client]:
    """A world in which a document is in the archive: it was created, and 5 was added in a session."""
    world, store, client = started(COLD, **more)
    assert client.insist(Kind.SEND, key, "add", {"amount": 5}, session=session_id(1), sequence=1).failure is None
    for _ in range(100):
        store.run(100)
        if is_cold(world, key):
            return world, store, client
    raise AssertionError("it was never offloaded")


async def at_once(work: Callable[[], Any]) -> Any:
    return work()
