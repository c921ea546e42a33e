"""Corrupts the storage of a simulated node."""

from __future__ import annotations

from cluster.ids import ShardId
from cluster.shard.storage.engine import Family
from tests.node.core.world import SimulatedNode

SHARD = ShardId(1)


def rot(node: SimulatedNode, key: str) -> None:
    """Damage the record of a document on disk, and drop it from memory."""
    replica = node.core.replicas[SHARD]
    replica.save_all(node.core._turn)
    node.world.run(5)
    replica.cache.documents.clear()
    stored = next(at for at, _ in node.engine.scan(Family.RECORDS, b"\0\0\0\1", b"\0\0\0\2") if at.endswith(key.encode()))
    node.engine.corrupt(Family.RECORDS, stored, b"rotten")
