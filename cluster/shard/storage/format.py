"""The layout version of a data directory, and the identity of its node.

The version is the first value written to META. `rocks` also keeps a copy in a file, so that a directory from a newer release is
rejected before RocksDB opens it.

Invariant: no two processes use the same boot generation, because it is durable before `begin_boot` returns it.
"""

from __future__ import annotations

import msgspec

from cluster.errors import FormatTooNew, StorageDamaged, WrongCluster
from cluster.ids import NodeId
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Engine, Family

FORMAT_VERSION = 1
"""The version of the layout in cluster/shard/storage/keys.py. Increase it for any change that older releases cannot read."""

_META = Family.META
_END = b"\xff" * 64


class NodeIdentity(msgspec.Struct, frozen=True, array_like=True):
    """The identity of the node that owns a data directory. `boot_generation` counts its process starts, from 1."""

    cluster_id: bytes
    node_id: NodeId
    boot_generation: int


_encode = msgspec.msgpack.Encoder().encode
_decode_version = msgspec.msgpack.Decoder(int).decode
_decode_identity = msgspec.msgpack.Decoder(NodeIdentity).decode


def check_version(version: int) -> None:
    """Raise FormatTooNew unless this release can read the layout."""
    if version > FORMAT_VERSION:
        raise FormatTooNew(
            f"the data directory has format {version}, but this release supports at most {FORMAT_VERSION}; use a newer release",
            found=version,
            supported=FORMAT_VERSION,
        )


def ensure_format(engine: Engine) -> None:
    """Check the layout version, or durably write the current one to an empty engine.

    Raises FormatTooNew, or StorageDamaged if there is data but no version. In both cases nothing is changed.
    """
    value = engine.get(_META, keys.META_FORMAT)
    if value is not None:
        check_version(_decode(keys.META_FORMAT, value))
        return
    for family in Family:
        for _ in engine.scan(family, b"", _END, limit=1):
            raise StorageDamaged(
                f"the store has data in column family {family.value} but no format version", family=family.value
            )
    batch = Batch()
    batch.put(_META, keys.META_FORMAT, keys.seal(_META, keys.META_FORMAT, _encode(FORMAT_VERSION)))
    engine.write(batch)
    engine.sync()


def load_identity(engine: Engine) -> NodeIdentity | None:
    """Return the identity of the directory's owner, or None for a new directory. Raises StorageDamaged."""
    value = engine.get(_META, keys.META_IDENTITY)
    if value is None:
        return None
    try:
        return _decode_identity(keys.unseal(_META, keys.META_IDENTITY, value))
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"cannot decode the node's identity: {error}") from error


def store_identity(engine: Engine, identity: NodeIdentity) -> None:
    """Store the identity durably. Propagates errors from Engine.write and Engine.sync."""
    assert identity.boot_generation >= 0
    batch = Batch()
    batch.put(_META, keys.META_IDENTITY, keys.seal(_META, keys.META_IDENTITY, _encode(identity)))
    engine.write(batch)
    engine.sync()


def begin_boot(engine: Engine, cluster_id: bytes, node_id: NodeId) -> NodeIdentity:
    """Claim a new directory or verify that it belongs to this node, then durably increment its boot generation.

    Raises WrongCluster, without changing anything, if the directory belongs to another cluster or node.
    """
    found = load_identity(engine)
    if found is None:
        found = NodeIdentity(cluster_id, node_id, 0)
    if found.cluster_id != cluster_id:
        raise WrongCluster(
            f"the data directory belongs to cluster {found.cluster_id.hex()}, not {cluster_id.hex()}",
            found=found.cluster_id.hex(),
        )
    if found.node_id != node_id:
        raise WrongCluster(f"the data directory belongs to node {found.node_id}, not {node_id}", found=found.node_id)
    identity = NodeIdentity(cluster_id, node_id, found.boot_generation + 1)
    store_identity(engine, identity)
    return identity


def _decode(key: bytes, value: bytes) -> int:
    try:
        return _decode_version(keys.unseal(_META, key, value))
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"cannot decode the format version: {error}") from error
