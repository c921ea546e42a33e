"""Makes the data directory of a node that holds a restored cluster alone.

It looks as if the node had begun a cluster of its own, and had been started once. The cluster has a new id. So it never writes
into the archive that it comes from, and no node that still has the old id can take part.

Invariant: the file CLUSTER is written last. A directory without it is not started.
"""

from __future__ import annotations

import os
import time
from collections.abc import Generator
from pathlib import Path

from cluster.config import PEER_PORT_DEFAULT
from cluster.core import node_metadata
from cluster.ids import NodeId
from cluster.node.membership.cluster_file import ClusterFile, store_cluster_file
from cluster.node.membership.data_directory import open_directory
from cluster.restore.catalog import Archive
from cluster.restore.restore import Plan, Restore
from cluster.shardmap.nodes import RegisteredNode, Standing
from cluster.storage.rocks import RocksSettings

CLUSTER_ID_BYTES = 16
UNKNOWN_PLACE = ("0.0.0.0", PEER_PORT_DEFAULT, PEER_PORT_DEFAULT + 1, PEER_PORT_DEFAULT - 1)
"""Stands for the address of the node, which registers its own when it starts."""


def write_directory(path: Path, node: NodeId, archive: Archive, plan: Plan, number: int) -> Generator[str]:
    """Write the directory, which must be empty, and say after each object of the archive which one it was. number: of the
    restore.

    Raises ArchiveDamaged, Unavailable, and what the engine raises. What was written then is of no use.
    """
    cluster_id = os.urandom(CLUSTER_ID_BYTES)
    engine, _ = open_directory(path, RocksSettings(), cluster_id, node, replaceable=False)
    try:
        store = node_metadata.own_store(engine, os.urandom)
        owner = RegisteredNode(node, Standing.ACTIVE, store, *UNKNOWN_PLACE)
        restore = Restore(archive, plan, number, engine, owner, lambda pause_ms: time.sleep(pause_ms / 1000))
        yield from restore.run(int(time.time() * 1000))
        engine.flush()
    finally:
        engine.close()
    if plan.metadata.access.secure:
        from cluster.security.secrets import Secrets, SecretsFolder

        SecretsFolder(path).store(Secrets.create())
    shards, factor = len(plan.shard_map.shards) - 1, plan.metadata.placement.replication_factor
    store_cluster_file(path, ClusterFile(cluster_id, (), shards, factor, ()))
