"""The id of an archive: random bytes that the first node to find none stores.

Nodes remember what they have archived. The id tells them whether the store still is that archive, or is another bucket, or was
emptied.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from cluster.archive.names import IDENTITY
from cluster.archive.objects import seal, unseal
from cluster.errors import ArchiveDamaged

ID_BYTES: Final = 16


def encode_identity(cluster: str, archive_id: bytes) -> bytes:
    """The bytes of the object `IDENTITY`."""
    return seal(cluster, 0, archive_id, [])


def located(archive_id: bytes, address: str) -> bytes:
    """The id by which nodes know the archive at an address. A copy has the same object, and may lack any of the others."""
    return blake2b(archive_id + address.encode(), digest_size=ID_BYTES).digest()


def decode_identity(cluster: str, body: bytes) -> bytes:
    """The id in that object. Raises ArchiveDamaged."""
    archive_id, _ = unseal(IDENTITY, body, cluster, bytes)
    if len(archive_id) != ID_BYTES:
        raise ArchiveDamaged(f"{IDENTITY} is not the id of an archive", object=IDENTITY)
    return archive_id
