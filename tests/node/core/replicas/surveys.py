"""Surveys of the last copies of a shard."""

from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.surveys import ArchivedHistory, Ceilings, ShardStart, Survey, SurvivingReplica

LOST = frozenset({"n2", "n3"})
HALF = HASH_SPACE // 2
WHOLE_IN_ARCHIVE = [ArchivedHistory(1, 0, HASH_SPACE, 0, 1 << 62, 1, 100, 0, True)]


def replica(shard, last, voters, end, fork=0):
    return SurvivingReplica(shard, 1, 1, last, last, voters, (), 3, "", fork, end, int(fork > 0))


def survey(*replicas, more=()):
    """That of n1, the only voter of the system shard. By the map, the lost nodes had both halves."""
    holders = {0: ("n1",), 1: tuple(LOST), 2: tuple(LOST)}
    starts = ShardStart(0, 0, True), ShardStart(1, 0, True), ShardStart(2, HALF, True), *more
    held = replica(0, 9, ("n1",), 0), *replicas
    return Survey("n1", frozenset(), frozenset(), LOST, held, 5, holders, frozenset(), 0, starts, Ceilings(3, 1, 5))
