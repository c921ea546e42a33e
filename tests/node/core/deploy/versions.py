"""Deploys successive versions of a document class."""

from __future__ import annotations

from tests.node.core.world import Client, World

SECOND, THIRD, BROKEN, NATIVE = b"tally 2", b"tally 3", b"tally 2 broken", b"tally 2 native"


def deploy(world: World, client: Client, code: bytes, **plan: object) -> None:
    """Deploy, and wait until every node that is up knows it."""
    client.deploy("tally", code, plan=plan)
    world.run(50)


def code_of(world: World, key: str) -> bytes:
    node = world.leader(key)
    return node.core.replicas[node.core.routing.shard_of("tally", key)].cache.get("tally", key).code_hash
