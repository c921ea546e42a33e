"""Infers from their addresses which nodes share a host, for the default `host` label and for the first shard map.

The machine's host name would be a poor default: cloned machines share one, containers change theirs, and an initial node does
not know those of the others.
"""

from __future__ import annotations

from dataclasses import replace
from hashlib import blake2b

from cluster.foundation.config import InitialNode, NodeConfig, is_wildcard
from cluster.ids import NodeId
from cluster.router.auth.identity import is_loopback_host
from cluster.shard.map.nodes import MAINTAINED_HOST_CHARACTERS_MAX


def host_label(address: str) -> str:
    """Return the default label for an advertised address. It is empty on loopback, where there is no other host."""
    if is_wildcard(address) or is_loopback_host(address):
        return ""
    label = address.lower().replace(":", "-").lstrip("-.")
    if len(label) <= MAINTAINED_HOST_CHARACTERS_MAX:
        return label
    suffix = f"-{blake2b(label.encode(), digest_size=4).hexdigest()}"
    return label[: MAINTAINED_HOST_CHARACTERS_MAX - len(suffix)] + suffix


def with_host_label(config: NodeConfig) -> NodeConfig:
    """Return the configuration with the default `host` label, unless it has its own."""
    label = host_label(config.advertised_host)
    return replace(config, labels={"host": label, **config.labels}) if label else config


def hosts_to_separate(nodes: tuple[InitialNode, ...], replication_factor: int) -> dict[NodeId, str]:
    """Return the host of each initial node, or nothing if all placements are equally good."""
    hosts = {each.node_id: host_label(each.host) for each in nodes}
    return hosts if 1 < len(set(hosts.values())) < len(nodes) and replication_factor < len(nodes) else {}
