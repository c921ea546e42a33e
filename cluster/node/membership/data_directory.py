"""Opens a node's data directory. A store that is damaged as a whole is replaced by an empty one.

    store/          everything that the node stores
    store/CORRUPT   damage in a table file has ended the node: the next start replaces the store, if others have copies
    IDENTITY        the node and its boot generation: a copy outside the store, written at each boot before anything is sent
    CLUSTER         how the cluster began and which nodes it had last: see `cluster.node.membership.cluster_file`
    power.json      whether the machine went down while the node ran: see `cluster.node.power_loss`
    secrets/        in a secure cluster, what the node proves itself with: see `cluster.security.secrets`
    store.damaged/  the damaged store that was replaced; kept for people, at most one

One write-ahead log serves all shards, votes included. So damage to it is damage to every replica of the node, and none of them
may vote or acknowledge again. But IDENTITY still has the directory's id and boot generation. So the node starts with an empty
store that is marked blank, and its peers give it new replicas (`cluster.core.replicas.lost_logs`). A directory that was wiped
has no IDENTITY either: it is a new one, and peers refuse it under the old name.

Invariant: a boot generation is in IDENTITY before its process sends anything, so it is never used twice. A damaged store is set
aside before the empty one is made. A crash in between is recognised, and the empty store is made again.
"""

from __future__ import annotations

import json
import logging
import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.core import node_metadata
from cluster.core.deploy.metadata import read_metadata
from cluster.durable_files import replace_file, sync_directory
from cluster.errors import StorageDamaged, WrongCluster
from cluster.ids import NodeId
from cluster.logs import log_event
from cluster.node.membership.cluster_file import CLUSTER_FILE
from cluster.node.power_loss import POWER_FILE
from cluster.own_folders import keep_private
from cluster.storage.format import NodeIdentity, begin_boot, ensure_format, load_identity, store_identity
from cluster.storage.reserve import RESERVE_FILE

if TYPE_CHECKING:
    from cluster.storage.rocks import RocksEngine, RocksSettings

STORE = "store"
SECRETS = "secrets"
DAMAGED = "store.damaged"
CORRUPT_FILE = "CORRUPT"
IDENTITY_FILE = "IDENTITY"
NAMES = (
    STORE,
    SECRETS,
    DAMAGED,
    IDENTITY_FILE,
    CLUSTER_FILE,
    POWER_FILE,
    "native",
    "reading.page",
    "running.page",
    "stuck.txt",
    "stuck_reads.json",
    "suspects.json",
    "*.draft",
)
"""All that a node has in its directory."""
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class DirectoryIdentity:
    """The file IDENTITY. cluster_id: empty until the node has joined a cluster. store: the random id by which peers know this
    directory. boot_generation: 0 until the first boot in a cluster.
    """

    cluster_id: bytes
    node_id: NodeId
    store: bytes
    boot_generation: int


def open_directory(
    path: Path, settings: RocksSettings, cluster_id: bytes, node: NodeId, *, replaceable: bool, joined: bytes = b""
) -> tuple[RocksEngine, NodeIdentity]:
    """Open a node's directory and count one more boot, durably.

    replaceable: whether other nodes have copies of what is lost here. Only then a damaged store is set aside and replaced by an
    empty one, and one that is gone may begin empty. joined: the decisions of the cluster, for a node that has just joined it.
    Raises StorageDamaged when the store cannot be replaced or an earlier damaged one is still there, and what RocksEngine.open
    and begin_boot raise. The directory is then as it was.
    """
    keep_private(path, NAMES)
    known = _own_identity(path, cluster_id, node)
    if known is not None and known.boot_generation and not replaceable:
        _check_present(path / STORE)
    replaceable = replaceable and known is not None
    if not replaceable:
        (path / STORE / CORRUPT_FILE).unlink(missing_ok=True)  # what can still be read is all there is
    try:
        engine = _open(path, settings, node)
    except StorageDamaged as error:
        if not replaceable:
            raise
        _set_aside(path, error)
        engine = _open_engine(path, settings)
    try:
        ensure_format(engine)
        if known is not None and load_identity(engine) is None:
            if joined:
                node_metadata.begin_joined(engine, known.store, joined)
            else:
                node_metadata.start_over(engine, known.store)
            store_identity(engine, NodeIdentity(cluster_id, node, known.boot_generation))
        identity = begin_boot(engine, cluster_id, node)
        _store_directory_identity(
            path, DirectoryIdentity(cluster_id, node, node_metadata.own_store(engine, os.urandom), identity.boot_generation)
        )
    except BaseException:
        engine.close()
        raise
    return engine, identity


def note_failure(path: Path, error: BaseException) -> None:
    """An error ends the node. If the storage engine has found damage, note that for the next start.

    A store with a damaged block opens, and the node would end at that block again and again. To delete the keys does not help:
    a compaction reads them, and the engine takes no writes once one has failed.
    """
    if isinstance(error, StorageDamaged) and "engine" in error.details:
        with suppress(OSError):  # then the damage is found once more
            replace_file(path / STORE / CORRUPT_FILE, error.message.encode())


def identity_for_joining(path: Path, node: NodeId) -> DirectoryIdentity:
    """The identity with which an empty directory asks to join. It is durable before the node asks, so a node that asks again
    after a crash is the same one. Raises WrongCluster for a directory of another node.
    """
    keep_private(path, NAMES)
    found = load_directory_identity(path)
    if found is None:
        found = DirectoryIdentity(b"", node, os.urandom(node_metadata.STORE_BYTES), 0)
        _store_directory_identity(path, found)
    if found.node_id != node:
        raise WrongCluster(f"the data directory belongs to node {found.node_id}, not {node}", found=found.node_id)
    return found


def claim(path: Path, identity: DirectoryIdentity, cluster_id: bytes) -> None:
    """Write durably that the directory belongs to this cluster."""
    assert not identity.boot_generation, "it has not belonged to a cluster yet"
    _store_directory_identity(path, DirectoryIdentity(cluster_id, identity.node_id, identity.store, 0))


def _check_present(store: Path) -> None:
    """Raises StorageDamaged if the store of a node that ran before is gone."""
    if not store.exists() or not any(store.iterdir()):
        raise StorageDamaged(f"{store} is gone, and too few other nodes have copies of what it held", path=str(store))


def _open_engine(path: Path, settings: RocksSettings) -> RocksEngine:
    # The CLI reads IDENTITY through this module, even on a Python for which RocksDB is not installed.
    from cluster.storage.rocks import RocksEngine

    return RocksEngine.open(path / STORE, settings)


def _open(path: Path, settings: RocksSettings, node: NodeId) -> RocksEngine:
    """Raises StorageDamaged also when the node's own metadata cannot be read, and after `note_failure` if other nodes have
    copies of all shards.
    """
    noted = path / STORE / CORRUPT_FILE
    engine = _open_engine(path, settings)
    try:
        node_metadata.verify(engine)
        if noted.exists():
            if not _has_only_copy(engine, node):
                raise StorageDamaged(noted.read_text("utf-8", errors="replace"), path=str(noted))
            noted.unlink()  # one wrong block must not cost all documents of a shard
    except BaseException:
        engine.close()
        raise
    return engine


def _has_only_copy(engine: RocksEngine, node: NodeId) -> bool:
    """Whether this node is the only voter of a shard, by the decisions that it has stored."""
    known = node_metadata.directory(engine)
    shard_map = None if known is None else read_metadata(known).shard_map
    return shard_map is not None and any({place.node for place in each.replicas} == {node} for each in shard_map.shards)


def _set_aside(path: Path, error: StorageDamaged) -> None:
    if (path / DAMAGED).exists():
        raise StorageDamaged(
            f"{error.message}; an earlier damaged store lies in {path / DAMAGED}: move it away to let the node begin anew"
        ) from error
    _log.critical(
        "%(path)s is damaged and set aside as %(moved_to)s; this node begins anew: %(why)s",
        log_event("storage_damaged", path=path / STORE, moved_to=DAMAGED, why=error.message),
    )
    (path / STORE / RESERVE_FILE).unlink(missing_ok=True)
    (path / STORE / CORRUPT_FILE).unlink(missing_ok=True)  # people may need what can be read, and move the store back
    (path / STORE).rename(path / DAMAGED)
    sync_directory(path)


def load_directory_identity(path: Path) -> DirectoryIdentity | None:
    """The file IDENTITY, of whichever node and cluster; None if it is missing or cannot be read."""
    try:
        found = json.loads((path / IDENTITY_FILE).read_text())
        return DirectoryIdentity(
            bytes.fromhex(found["cluster_id"]),
            NodeId(str(found["node_id"])),
            bytes.fromhex(found["store"]),
            int(found["boot_generation"]),
        )
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        return None


def _own_identity(path: Path, cluster_id: bytes, node: NodeId) -> DirectoryIdentity | None:
    """The file IDENTITY if it is of this node and cluster. A directory of another one is refused by `begin_boot`."""
    found = load_directory_identity(path)
    return found if found is not None and (found.cluster_id, found.node_id) == (cluster_id, node) else None


def _store_directory_identity(path: Path, identity: DirectoryIdentity) -> None:
    values = {
        "cluster_id": identity.cluster_id.hex(),
        "node_id": identity.node_id,
        "store": identity.store.hex(),
        "boot_generation": identity.boot_generation,
    }
    replace_file(path / IDENTITY_FILE, json.dumps(values).encode())
