"""Lets a stand-in for a replica change its fields as `ShardReplica` does."""

from types import MethodType

from cluster.shard.replica import ShardReplica


def with_real(replica, *methods):
    """Give a stand-in these methods of `ShardReplica`, and return it."""
    for name in methods:
        setattr(replica, name, MethodType(getattr(ShardReplica, name), replica))
    return replica
