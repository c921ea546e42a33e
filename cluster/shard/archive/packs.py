"""The format of packs, which hold the checkpoints and last history rows of cold documents. No node has a copy on disk.

A pack is always read whole, even for one document, so it is small. Its checkpoints are compressed together, because separately
they would take three times the space.

Invariant: a pack is decoded only if it matches the digest in its name. A stub that names a pack therefore identifies its
content.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from typing import NamedTuple

import msgspec

from cluster.shard.archive.bases import LastRow, Records, records_in
from cluster.shard.archive.names import digest_in
from cluster.shard.archive.objects import check_identity, seal, unseal

_encode = msgspec.msgpack.Encoder().encode


class Pack(NamedTuple):
    """The content of a pack: the checkpoints of several cold documents.

    rows: for most of these documents, the last row of the document's history. Packs from early releases have no rows.
    """

    records: Records
    rows: list[LastRow]

    @property
    def digest(self) -> str:
        """The content digest that is part of the pack's name."""
        return _digest(map(_encode, self))


def encode_pack(cluster: str, semantics: int, name: str, pack: Pack) -> bytes:
    """Encode the pack `name`."""
    return seal(cluster, semantics, name, list(map(_encode, pack)))


def decode_pack(name: str, body: bytes, cluster: str) -> Pack:
    """Decode a pack and verify it against its name. Raises ArchiveDamaged."""
    identity, frames = unseal(name, body, cluster, str)
    check_identity(name, identity, name)
    if (digest := digest_in(name)) is not None:
        check_identity(name, _digest(frames), digest)
    return Pack(*records_in(name, frames))


def _digest(frames: Iterable[bytes]) -> str:
    return blake2b(b"".join(frames), digest_size=16).hexdigest()
