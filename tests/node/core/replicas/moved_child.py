"""A split whose child moves to other nodes."""

from __future__ import annotations

from contextlib import suppress

from cluster.errors import RetryableError
from cluster.ids import NodeId, ShardId
from cluster.shard.map.hashing import key_hash
from cluster.shard.placement.move import Action
from tests.node.core.world import World

PARENT, CHILD = ShardId(1), ShardId(2)
KEYS = sorted("abcdef", key=lambda key: key_hash("tally", key))
AT = key_hash("tally", KEYS[3])


def move_child(world: World, leaving: str, joining: str) -> None:
    for _ in range(1_000):
        world.run(10)
        for node in world.holders(CHILD):
            with suppress(RetryableError):
                leads, changes = node.core.replicas[CHILD].leads, node.core.replica_set.changes
                if leads and changes.move_step(CHILD, NodeId(leaving), NodeId(joining), world.now_ms).action is Action.DONE:
                    return
    raise AssertionError("the move does not end")
