"""Halted shards, and the operator's commands for them."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.node.admin import faults

SHARD, CHILD = ShardId(1), ShardId(2)


def replica_of(node):
    return node.core.replicas[SHARD]


def context_of(node):
    return SimpleNamespace(core=node.core, nodes=list)


def rows_of(node):
    return asyncio.run(faults.list_halted(context_of(node), {}))["halted"]


def await_kind(node, kind):
    replica = replica_of(node)
    node.world.run_until(
        lambda: replica.health.halted and node.core.replica_set.halts.remedy(replica, node.core.now_ms) == kind
    )


def halt(world, nodes, key="a"):
    """Send an entry whose second command halts these nodes. Returns its index."""
    for node in nodes:
        node.halts = True
    leader = world.leader(key)
    index, client = replica_of(leader).raft.last_index + 1, world.client(leader.name)
    client.submit_all(client.operation(Kind.SEND, "b", "add", {"amount": 100}), client.operation(Kind.SEND, key, "halt"))
    world.run_until(lambda: all(replica_of(node).health.halted for node in nodes))
    return index


def order(node, index, offset=1, *, unsafe=False):
    request = {"shard_id": SHARD, "raft_index": index, "offset": offset, "cause": "test", "unsafe": unsafe}
    return asyncio.run(faults.poison_command(context_of(node), request))


def cut_off_after(world, act, key="a"):
    """Only the leader applies a command, and acts behind it. Then the others isolate the command without the leader."""
    strong = world.leader("a")
    asked, _ = weak = world.others(strong)
    for node in weak:
        node.core.replica_set.transfers._receiving.look_after = lambda replica, turn: None
    index = halt(world, weak, key)
    act(strong)
    world.cut_off(strong.name)
    await_kind(asked, "command")
    order(asked, index, unsafe=True)
    world.run_until(lambda: any(replica_of(node).serves for node in weak))
    return strong
