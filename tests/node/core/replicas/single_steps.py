"""Small clusters for tests that call one step of a node's replica management at a time."""

from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.shard.health import HealthEvent
from cluster.shard.storage import shard_copy
from tests.node.core.world import World, tallies

SHARD = ShardId(1)


def elect(nodes=3):
    """Return a cluster without documents, the leader of its shard, and the followers."""
    world = World(nodes=nodes, shards=1)
    world.run_until(world.settled)
    world.run(5)
    leader = world.leader_of(SHARD)
    return world, leader, *world.others(leader)


def write_tallies(*keys, nodes=1):
    """Return a cluster and its first node. Each document has the numbers 0 and 1, of which only the 0 is in a checkpoint."""
    world, client = tallies(*keys, nodes=nodes, shards=1, replication_factor=nodes, registry=True)
    world.run(5)
    client.node.core.replicas[SHARD].checkpoint(client.node.core.context.turn)
    for key in keys:
        client.result(Kind.SEND, key, "add", {"amount": 1})
    world.run(5)
    return world, client.node


def read_numbers(node, key):
    return node.world.client(node.name).result(Kind.READ, key)["numbers"]


def take_sent(node, kind):
    """Remove the unsent items of the current turn, and return those of one kind, each with its receiver."""
    pending = node.core.context.turn.raft_now
    found = [(peer, item) for peer, items in pending.items() for item in items if isinstance(item, kind)]
    pending.clear()
    return found


def confirms(node, term, shard=SHARD):
    """Return whether a node's heartbeat responses count toward the read quorum of a leader of this term."""
    return not node.core.liveness._excepts(shard, term)


def restart(node, damage=lambda node: None):
    node.turn()
    node.crash(lose_unsynced=False)
    damage(node)
    node.boot()
    return node.core.replica_set


def lose_log(node):
    """Take down a node's replica as if it had found its log to be corrupt."""
    replica = node.core.replicas[SHARD]
    replica.health = replica.health.after(HealthEvent.LOG_LOST, "a bad checksum")
    node.core.replica_changed(replica, node.world.now_ms)
    node.turn()


def read_stored(node, storage_id=SHARD):
    """Return all data under a storage ID, in a form that does not depend on that ID."""
    return [each for batch in shard_copy.copy_shard(node.engine, storage_id, SHARD) for each in batch.operations]
