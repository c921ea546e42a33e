"""Compares a starting node's settings with the cluster in its data directory.

Invariant: a setting that no longer has an effect is reported, and does not prevent the start.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator

from cluster.errors import WrongCluster
from cluster.foundation.config import NodeConfig
from cluster.foundation.logs import log_event
from cluster.foundation.suggestions import moot
from cluster.node.membership.cluster_file import ClusterFile
from cluster.router.auth.identity import is_loopback_host
from cluster.shard.model.cluster_metadata import ClusterMetadata

_log = logging.getLogger(__name__)


def check_initial_nodes(config: NodeConfig, cluster_file: ClusterFile) -> None:
    """Raise WrongCluster if `initial_nodes` lists peers, but none that the directory knows. It then has another cluster."""
    listed = {each.node_id for each in config.initial_nodes} - {config.node_id}
    known = {each.node_id for each in (*cluster_file.first, *cluster_file.peers)}
    if cluster_file.first and listed and listed.isdisjoint(known):
        raise WrongCluster(
            f"the data directory belongs to cluster {cluster_file.cluster_id.hex()}, which was not created with these "
            "initial_nodes; remove that setting from this node, and start additional nodes with --join",
            found=cluster_file.cluster_id.hex(),
        )


def report_settings(config: NodeConfig, cluster_file: ClusterFile, metadata: ClusterMetadata) -> None:
    """Log the settings that have no effect in this cluster, or that keep its members from reaching this node."""
    for name, value, why in _find_ineffective(config, cluster_file, metadata):
        _log.warning(
            "%(setting)s = %(value)s has no effect: %(why)s",
            log_event("setting_ignored", setting=name, value=value, why=why),
        )
    if cluster_file.first and config.initial_nodes and not set(config.initial_nodes) <= set(cluster_file.first):
        _log.info(
            "initial_nodes has changed since the cluster was created; trying the new addresses too",
            log_event("initial_nodes_moved"),
        )

    remote = [each for each in cluster_file.peers if each.node_id != config.node_id and not is_loopback_host(each.host)]
    if remote and is_loopback_host(config.advertised_host):
        _log.warning(
            "this node advertises the loopback address %(host)s, so %(peer)s at %(peer_host)s can reach it only from this "
            "machine; otherwise set `host` or `advertise` to this machine's network address, and restart the node",
            log_event("advertise_loopback", host=config.advertised_host, peer=remote[0].node_id, peer_host=remote[0].host),
        )


def _find_ineffective(
    config: NodeConfig, cluster_file: ClusterFile, metadata: ClusterMetadata
) -> Iterator[tuple[str, object, str]]:
    """Yield the name and value of each explicit setting that differs from the cluster's, and an explanation."""
    sources = config.sources()

    factor = metadata.placement.replication_factor if metadata.version else cluster_file.replication_factor
    if sources["replication_factor"] != "default" and config.replication_factor != factor:
        why = f"the cluster has a replication factor of {factor}"
        if config.replication_factor > factor:
            why += f"; to raise it once there are enough nodes, run `{moot('shards replicate', config.replication_factor)}`"
        yield "replication_factor", config.replication_factor, why

    shard_count = None
    if cluster_file.settings is not None:
        shard_count = cluster_file.settings.values.get("shard_count")
    if sources["shard_count"] != "default" and shard_count not in (None, str(config.shard_count)):
        why = f"the cluster was created with {shard_count}; to add shards, run `moot shards split`"
        yield "shard_count", config.shard_count, why

    names = sorted(each.node_id for each in config.initial_nodes)
    first = sorted(each.node_id for each in cluster_file.first)
    if names and first and names != first:
        why = f"the cluster was created by {', '.join(first)}; start additional nodes with --join"
        yield "initial_nodes", ",".join(names), why
