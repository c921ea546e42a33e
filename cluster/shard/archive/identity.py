"""The archive id: random bytes, stored by the first node that finds none.

Nodes remember what they have archived. The id lets them detect that the store is now a different bucket or has been emptied.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from cluster.errors import ArchiveDamaged
from cluster.shard.archive.names import IDENTITY
from cluster.shard.archive.objects import seal, unseal

ID_BYTES: Final = 16


def encode_identity(cluster: str, archive_id: bytes) -> bytes:
    """Encode the object `IDENTITY`."""
    return seal(cluster, 0, archive_id, [])


def bind_to_address(archive_id: bytes, address: str) -> bytes:
    """Combine the stored id with the store's address. A copy of an archive has the same stored id, but may be incomplete."""
    return blake2b(archive_id + address.encode(), digest_size=ID_BYTES).digest()


def decode_identity(cluster: str, body: bytes) -> bytes:
    """Return the id in the object `IDENTITY`. Raises ArchiveDamaged."""
    archive_id, _ = unseal(IDENTITY, body, cluster, bytes)
    if len(archive_id) != ID_BYTES:
        raise ArchiveDamaged(f"{IDENTITY} does not contain a valid archive id", object=IDENTITY)
    return archive_id
