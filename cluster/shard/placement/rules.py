"""The settings of the placement controller."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class PlacementRules:
    """The thresholds, concurrency limits and delays of the placement controller.

    dead_after_ms: how long a node must be dead before its replicas are rebuilt elsewhere. It should exceed the duration of a
    restart, because a rebuild copies all of a replica's data.
    warm_up_ms, warm_up_share: a newly elected controller issues no orders until either `warm_up_ms` has passed or it has
    reports on the fraction `warm_up_share` of the shards.
    moves_in_max, moves_out_max: the maximum number of replicas that a node may receive at a time, and the maximum number that
    it may send at a time as a leader.
    handovers_max: the maximum number of concurrent mandatory leadership transfers.
    balance_after_ms: how long all nodes must be stable before rebalancing starts.
    away_share_max: if more than this fraction of the nodes appears dead, no orders are issued, because the controller itself is
    probably partitioned. Dead nodes that are being decommissioned do not count.
    catch_up_entries: the maximum number of entries by which a replica may lag and still receive leadership.
    split_bytes, split_documents: a shard is split if its size or its number of documents, respectively, exceeds this limit.
    split_load, split_load_after_ms: a shard is split if applying its log uses more than the fraction `split_load` of a CPU core
    for `split_load_after_ms`, and another node can lead one half.
    splits_max: the maximum number of concurrent splits. In a split, each node with a replica copies half of the shard.
    shard_per_node: whether shards are split until there is one for each node that takes replicas.
    follow_clients: whether leaders are placed where their callers' latency is lowest. If not, distances are ignored.
    """

    dead_after_ms: float = 300_000.0
    warm_up_ms: float = 60_000.0
    warm_up_share: float = 0.9
    moves_in_max: int = 2
    moves_out_max: int = 2
    handovers_max: int = 8
    balance_after_ms: float = 30_000.0
    away_share_max: float = 1 / 3
    catch_up_entries: int = 1_000
    split_bytes: int = 512 << 20
    split_documents: int = 1_000_000
    split_load: float = 0.25
    split_load_after_ms: float = 180_000.0
    splits_max: int = 1
    shard_per_node: bool = False
    follow_clients: bool = True
