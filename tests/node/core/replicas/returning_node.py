"""A node that returns after splits that it missed."""

from __future__ import annotations

from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.shard.map.hashing import key_hash
from tests.node.core.replicas.losses import lose_store
from tests.node.core.replicas.splitting import KEYS, PARENT, started
from tests.node.core.world import SHORT_LOGS, Client, SimulatedNode, World

ORDERED = sorted(KEYS, key=lambda key: key_hash("tally", key))


def write(client: Client, keys: list[str]) -> None:
    """So much that whoever misses it needs a snapshot."""
    for amount in range(36):
        client.result(Kind.SEND, keys[amount % len(keys)], "add", {"amount": amount})


def with_one_history() -> tuple[World, SimulatedNode]:
    """Both followers are new, and wait for the history of the leader. That sends none until it is restarted."""
    world, _ = started(compaction=SHORT_LOGS)
    only = world.leader_of(PARENT)
    sender = only.core.replica_set.transfers._sending
    send = sender._send_history
    sender._send_history = lambda replica, *more: None if replica.id else send(replica, *more)
    write(world.client(only.name), KEYS)
    for node in world.others(only):
        lose_store(node)
        node.boot()
        world.run_until(lambda node=node: PARENT in node.core.replicas and not node.core.replica_set.registry.lost)
    world.run(1_000)
    assert [node.core.replicas[PARENT].stored.lacking is None for node in (only, *world.others(only))] == [True, False, False]
    return world, only


def split(client: Client, shard: ShardId, at: int) -> None:
    """A leader that lacks history splits when it has asked for it in vain."""
    assert client.decide("split", shard=shard, at=at).failure is None
    client.world.run_until(lambda: at in [each.start for each in client.node.core.metadata.current.shard_map.shards], 120_000)


def back_after_splits(*places: int) -> tuple[World, SimulatedNode]:
    """The node with the history is back, and needs a snapshot."""
    world, only = with_one_history()
    client = world.go_on_without(only)
    write(client, KEYS)
    for at in places:
        split(client, PARENT, at)
    write(client, ORDERED[:1])
    only.boot()
    return world, only
