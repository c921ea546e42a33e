"""Creates the data directory of a single-node cluster that is restored from an archive.

The directory looks as if the node had created its own cluster and started once. The cluster gets a new ID, so it never writes
to the archive of its source cluster, and nodes with the old ID cannot join it, even if it keeps their secrets.

Invariant: the file RESTORING exists until everything else is durable, and a node does not start from a directory with it.
"""

from __future__ import annotations

import os
import time
from collections.abc import Generator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.errors import InvalidRequest
from cluster.foundation.access import NO_ACCESS, Access, CurrentSecrets, NodeAccess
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

if TYPE_CHECKING:
    from cluster.foundation.security.secrets import Secrets

UNKNOWN_PLACE = ("0.0.0.0", PEER_PORT_DEFAULT, PEER_PORT_DEFAULT + 1, PEER_PORT_DEFAULT - 1)
"""A placeholder for the node's address. The node registers its real address when it starts."""


def check_secrets(secrets: Secrets, access: Access) -> bool:
    """Raise InvalidRequest unless a restored cluster may keep these secrets. Return whether the archive has confirmed them.

    It cannot confirm a cluster's first secrets, which no metadata describes, or those of a rotation that was not archived.
    """
    known = access.secrets
    if not access.secure:
        raise InvalidRequest("the archived cluster is plain, and has no secrets")
    if secrets.number < known.number:
        raise InvalidRequest(f"these secrets (number {secrets.number}) were replaced: the cluster had number {known.number}")
    if secrets.number > known.number or not known.fingerprint:
        return False
    if secrets.fingerprint != known.fingerprint:
        raise InvalidRequest("these are not the secrets of the archived cluster")
    return True


def write_directory(
    path: Path, node: NodeId, archive: Archive, plan: Plan, number: int, secrets: Secrets | None = None
) -> Generator[str]:
    """Restore into an empty directory, yielding the name of each archive object once it is processed.

    number: the sequence number of the restore.
    secrets: the secrets to keep, which have passed `check_secrets`. Otherwise a secure cluster gets new ones.

    Raises ArchiveDamaged, Unavailable or a storage engine error, which leaves the directory unusable.
    """
    replace_file(path / RESTORING_FILE, b"")
    cluster_id = os.urandom(CLUSTER_ID_BYTES)
    engine, _ = open_directory(path, RocksSettings(), cluster_id, node, replaceable=False)
    try:
        store = node_metadata.own_store(engine, os.urandom)
        owner = RegisteredNode(node, MembershipState.ACTIVE, store, *UNKNOWN_PLACE)
        access = plan.metadata.access
        own = _store_credentials(path, node, access.secrets, secrets) if access.secure else NO_ACCESS
        restore = Restore(archive, plan, number, engine, owner, lambda pause_ms: time.sleep(pause_ms / 1000), own)
        yield from restore.run(int(time.time() * 1000))
        engine.flush()
    finally:
        engine.close()
    shards = len(plan.shard_map.shards) - 1
    factor = plan.metadata.placement.replication_factor
    store_cluster_file(path, ClusterFile(cluster_id, (), shards, factor, ()))
    (path / RESTORING_FILE).unlink()
    sync_directory(path)


def _store_credentials(path: Path, node: NodeId, known: CurrentSecrets, kept: Secrets | None) -> Access:
    """Store the node's secrets and key, and return their description for the metadata.

    New secrets get the next number, so that a restore of this cluster rejects the ones that they replace.
    """
    from cluster.foundation.security.certificates import key_fingerprint
    from cluster.foundation.security.secrets import Secrets, SecretsDirectory

    secrets = kept or replace(Secrets.create(), number=known.number + 1)
    folder = SecretsDirectory(path)
    folder.store(secrets)
    own = NodeAccess(node, key_fingerprint(folder.node_key()))
    return Access((own,), secrets=CurrentSecrets(secrets.number, secrets.fingerprint, node, known.safe_from))
