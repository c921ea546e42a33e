"""The file CLUSTER in a data directory, which records the cluster's initial configuration and its last known members.

It lets a node restart without `initial_nodes` or a join address, even if a corrupt store was replaced by an empty one. The node
uses it only until it has the cluster's node registry, which is more recent.

Invariant: the file is written before the node sends anything, and its cluster ID never changes once a peer has connected.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from cluster.errors import ConfigurationInvalid, StorageDamaged
from cluster.foundation.config import InitialNode
from cluster.foundation.durable_files import replace_file
from cluster.foundation.http2.addresses import address_text
from cluster.node.transport.initial_settings import InitialSettings

CLUSTER_FILE = "CLUSTER"
CLUSTER_ID_BYTES = 16


@dataclass(frozen=True, slots=True)
class ClusterFile:
    """The contents of the file CLUSTER: a cluster's identity, initial configuration and last known members.

    first: the cluster's initial nodes; empty on a node that joined later.
    peers: the members when the file was written, including this node.
    settings: the values with which the cluster was created, if this node knows them.
    origin: the peer address at which this node created its cluster; empty if it has joined one, or has not started yet.
    """

    cluster_id: bytes
    first: tuple[InitialNode, ...]
    shard_count: int
    replication_factor: int
    peers: tuple[InitialNode, ...]
    settings: InitialSettings | None = None
    origin: str = ""


def make_initial_settings(
    nodes: tuple[InitialNode, ...], shard_count: int, replication_factor: int, *, enforced: bool
) -> InitialSettings:
    """Return the settings on which nodes must agree, except for the secrets, which TLS compares."""
    values = {
        "initial_nodes": ",".join(sorted(map(str, nodes))),
        "shard_count": str(shard_count),
        "replication_factor": str(replication_factor),
    }
    return InitialSettings(values, enforced)


def without_node_list(settings: InitialSettings | None) -> InitialSettings | None:
    """Return the settings for a Hello, which must fit into a small packet. Its cluster ID already covers `initial_nodes`."""
    if settings is None:
        return None
    values = {name: value for name, value in settings.values.items() if name != "initial_nodes"}
    return InitialSettings(values, settings.enforced)


def lists_same_peers(one: InitialSettings | None, other: InitialSettings | None) -> bool:
    """Whether two nodes were meant to create one cluster, because they have the same list of several initial nodes."""
    if one is None or other is None:
        return False
    listed = one.values.get("initial_nodes", "")
    return "," in listed and listed == other.values.get("initial_nodes")


def peer_address(node: InitialNode) -> str:
    """Return the address at which peers dial a node."""
    return address_text(node.host, node.peer_port)


def load_cluster_file(path: Path) -> ClusterFile | None:
    """Read the cluster file in the data directory `path`, or return None if there is none. Raises StorageDamaged."""
    try:
        found = json.loads((path / CLUSTER_FILE).read_text())
        first = tuple(InitialNode.parse(each) for each in found["first"])
        return ClusterFile(
            bytes.fromhex(found["cluster_id"]),
            first,
            int(found["shard_count"]),
            int(found["replication_factor"]),
            tuple(InitialNode.parse(each) for each in found["peers"]),
            _read_settings(found, first),
            str(found.get("origin", "")),
        )
    except FileNotFoundError:
        return None
    except (ValueError, KeyError, TypeError, ConfigurationInvalid) as error:
        raise StorageDamaged(f"{path / CLUSTER_FILE} cannot be read: {error}") from error


def _read_settings(found: dict[str, Any], first: tuple[InitialNode, ...]) -> InitialSettings | None:
    """Return the stored settings. Releases before 0.8 omit them, but have their values in the file of an initial node."""
    if found.get("settings") is not None:
        return msgspec.convert(found["settings"], InitialSettings)
    if "settings" not in found and first:
        return make_initial_settings(first, found["shard_count"], found["replication_factor"], enforced=False)
    return None


def store_cluster_file(path: Path, cluster_file: ClusterFile) -> None:
    """Write the cluster file durably."""
    values = {
        "cluster_id": cluster_file.cluster_id.hex(),
        "first": [str(each) for each in cluster_file.first],
        "shard_count": cluster_file.shard_count,
        "replication_factor": cluster_file.replication_factor,
        "peers": [str(each) for each in cluster_file.peers],
        "settings": msgspec.to_builtins(cluster_file.settings),
        "origin": cluster_file.origin,
    }
    replace_file(path / CLUSTER_FILE, json.dumps(values).encode())
