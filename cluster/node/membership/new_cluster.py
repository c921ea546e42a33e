"""Derives a new cluster's ID and initial configuration from a node's settings. This module performs no I/O.

Every initial node computes them by itself, and then computes the first shard map from them.

Invariant: two nodes that compute different first maps have different cluster IDs, or initial settings that exclude each other.
"""

from __future__ import annotations

from hashlib import blake2b

from cluster.foundation.config import InitialNode, NodeConfig
from cluster.ids import NodeId
from cluster.node.membership.cluster_file import ClusterFile, make_initial_settings
from cluster.node.membership.hosts import hosts_to_separate


def new_cluster(config: NodeConfig, known_id: bytes = b"") -> ClusterFile:
    """Return the initial configuration of a cluster. known_id: its ID, if the cluster already exists."""
    listed = config.initial_nodes or (configured_node(config),)
    cluster_id = cluster_id_of(listed)
    shard_count = config.shard_count
    if config.processes.isdecimal() and config.sources()["shard_count"] == "default" and cluster_id != known_id:
        shard_count = int(config.processes) * len(listed)
        # Machines with different numbers of processes compute different shard maps, so they must not accept each other.
        cluster_id = blake2b(b"%b%d" % (cluster_id, shard_count), digest_size=16, person=b"moot shards").digest()
    if hosts_to_separate(listed, config.replication_factor) and cluster_id != known_id:
        cluster_id = _separated_cluster_id(listed, shard_count)

    settings = None
    if not known_id:  # an existing cluster may have been created with other values than today's
        settings = make_initial_settings(listed, shard_count, config.replication_factor, enforced=True)
    return ClusterFile(cluster_id, listed, shard_count, config.replication_factor, listed, settings)


def _separated_cluster_id(nodes: tuple[InitialNode, ...], shard_count: int) -> bytes:
    """Compute the ID of a cluster whose first map separates hosts. It excludes older nodes, which compute another map."""
    return blake2b(b"%b%d" % (cluster_id_of(nodes), shard_count), digest_size=16, person=b"moot hosts").digest()


def first_hosts(cluster_file: ClusterFile) -> dict[NodeId, str]:
    """Return the hosts that a cluster's first map separates. There are none if a release before 0.4 created the cluster."""
    if cluster_file.cluster_id != _separated_cluster_id(cluster_file.first, cluster_file.shard_count):
        return {}
    return hosts_to_separate(cluster_file.first, cluster_file.replication_factor)


def cluster_id_of(nodes: tuple[InitialNode, ...]) -> bytes:
    """Compute the cluster ID, which every initial node derives from the same list."""
    text = "\n".join(sorted(str(node) for node in nodes))
    return blake2b(text.encode(), digest_size=16, person=b"moot cluster").digest()


def configured_node(config: NodeConfig) -> InitialNode:
    """Return this node with the addresses from its own configuration."""
    ports = config.client_port, config.advertised_peer_port, config.advertised_gossip_port
    return InitialNode(NodeId(config.node_id), config.advertised_host, *ports)
