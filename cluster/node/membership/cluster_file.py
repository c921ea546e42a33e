"""The file CLUSTER in a data directory, which records the cluster's initial configuration and its last known members.

It lets a node restart without `initial_nodes` or a join address, even if a corrupt store was replaced by an empty one. The node
uses it only until it has the cluster's node registry, which is more recent.

Invariant: the file is written before the node sends anything, and its cluster ID never changes.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path

from cluster.errors import ConfigurationInvalid, StorageDamaged
from cluster.foundation.config import InitialNode
from cluster.foundation.durable_files import replace_file

CLUSTER_FILE = "CLUSTER"
CLUSTER_ID_BYTES = 16


@dataclass(frozen=True, slots=True)
class ClusterFile:
    """The contents of the file CLUSTER: a cluster's identity, initial configuration and last known members.

    first: the cluster's initial nodes; empty on a node that joined later.
    peers: the members when the file was written, including this node.
    """

    cluster_id: bytes
    first: tuple[InitialNode, ...]
    shard_count: int
    replication_factor: int
    peers: tuple[InitialNode, ...]


def load_cluster_file(path: Path) -> ClusterFile | None:
    """Read the cluster file in the data directory `path`, or return None if there is none. Raises StorageDamaged."""
    try:
        found = json.loads((path / CLUSTER_FILE).read_text())
        return ClusterFile(
            bytes.fromhex(found["cluster_id"]),
            tuple(InitialNode.parse(each) for each in found["first"]),
            int(found["shard_count"]),
            int(found["replication_factor"]),
            tuple(InitialNode.parse(each) for each in found["peers"]),
        )
    except FileNotFoundError:
        return None
    except (ValueError, KeyError, TypeError, ConfigurationInvalid) as error:
        raise StorageDamaged(f"{path / CLUSTER_FILE} cannot be read: {error}") from error


def store_cluster_file(path: Path, cluster_file: ClusterFile) -> None:
    """Write the cluster file durably."""
    values = {
        "cluster_id": cluster_file.cluster_id.hex(),
        "first": [str(each) for each in cluster_file.first],
        "shard_count": cluster_file.shard_count,
        "replication_factor": cluster_file.replication_factor,
        "peers": [str(each) for each in cluster_file.peers],
    }
    replace_file(path / CLUSTER_FILE, json.dumps(values).encode())
