"""Creates the data directory of a single-node cluster that is restored from an archive.

The directory looks as if the node had created its own cluster and started once. The cluster gets a new ID, so it never writes
to the archive of its source cluster, and nodes with the old ID cannot join it.

Invariant: the file RESTORING exists until everything else is durable, and a node does not start from a directory with it.
"""

from __future__ import annotations

import os
import time
from collections.abc import Generator
from pathlib import Path

from cluster.foundation.config import PEER_PORT_DEFAULT
from cluster.foundation.durable_files import replace_file, sync_directory
from cluster.ids import NodeId
from cluster.node.core import node_metadata
from cluster.node.membership.cluster_file import CLUSTER_ID_BYTES, ClusterFile, store_cluster_file
from cluster.node.membership.data_directory import RESTORING_FILE, open_directory
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import Plan, Restore
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from cluster.shard.storage.rocks import RocksSettings

UNKNOWN_PLACE = ("0.0.0.0", PEER_PORT_DEFAULT, PEER_PORT_DEFAULT + 1, PEER_PORT_DEFAULT - 1)
"""A placeholder for the node's address. The node registers its real address when it starts."""


def write_directory(path: Path, node: NodeId, archive: Archive, plan: Plan, number: int) -> Generator[str]:
    """Restore into an empty directory, yielding the name of each archive object once it is processed.

    number: the sequence number of the restore.

    Raises ArchiveDamaged, Unavailable or a storage engine error, which leaves the directory unusable.
    """
    replace_file(path / RESTORING_FILE, b"")
    cluster_id = os.urandom(CLUSTER_ID_BYTES)
    engine, _ = open_directory(path, RocksSettings(), cluster_id, node, replaceable=False)
    try:
        store = node_metadata.own_store(engine, os.urandom)
        owner = RegisteredNode(node, MembershipState.ACTIVE, store, *UNKNOWN_PLACE)
        restore = Restore(archive, plan, number, engine, owner, lambda pause_ms: time.sleep(pause_ms / 1000))
        yield from restore.run(int(time.time() * 1000))
        engine.flush()
    finally:
        engine.close()
    if plan.metadata.access.secure:
        from cluster.foundation.security.secrets import Secrets, SecretsDirectory

        SecretsDirectory(path).store(Secrets.create())
    shards = len(plan.shard_map.shards) - 1
    factor = plan.metadata.placement.replication_factor
    store_cluster_file(path, ClusterFile(cluster_id, (), shards, factor, ()))
    (path / RESTORING_FILE).unlink()
    sync_directory(path)
