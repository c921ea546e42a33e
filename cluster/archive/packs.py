"""Packs: records of documents that nobody uses, and that no disk of the cluster has any more, with the last rows of their
histories.

A pack is read as a whole, also for one document. So it is small, and its records are compressed together: alone they would take
three times the room.

Invariant: a pack is decoded only if it has the digest in its name. So a stub that names a pack names its content.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from typing import NamedTuple

import msgspec

from cluster.archive.bases import LastRow, Records, records_in
from cluster.archive.names import digest_in
from cluster.archive.objects import check_place, seal, unseal

_encode = msgspec.msgpack.Encoder().encode


class Pack(NamedTuple):
    """What is in a pack. rows: of most of the records; of none in the first packs."""

    records: Records
    rows: list[LastRow]

    @property
    def digest(self) -> str:
        """The digest for its name."""
        return _digest(map(_encode, self))


def encode_pack(cluster: str, semantics: int, name: str, pack: Pack) -> bytes:
    """The bytes of the pack `name`."""
    return seal(cluster, semantics, name, list(map(_encode, pack)))


def decode_pack(name: str, body: bytes, cluster: str) -> Pack:
    """Raises ArchiveDamaged."""
    place, frames = unseal(name, body, cluster, str)
    check_place(name, place, name)
    if (digest := digest_in(name)) is not None:
        check_place(name, _digest(frames), digest)
    return Pack(*records_in(name, frames))


def _digest(frames: Iterable[bytes]) -> str:
    return blake2b(b"".join(frames), digest_size=16).hexdigest()
