"""Packs: records of documents that nobody uses, and that no disk of the cluster has any more, with the last rows of their
histories.

A pack is read as a whole, also for one document. So it is small, and its records are compressed together: alone they would take
three times the room.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from cluster.archive.bases import LastRow, Records, records_in
from cluster.archive.objects import check_place, seal, unseal

_encode = msgspec.msgpack.Encoder().encode


class Pack(NamedTuple):
    """What is in a pack. rows: of most of the records; of none in the first packs."""

    records: Records
    rows: list[LastRow]


def encode_pack(cluster: str, semantics: int, name: str, pack: Pack) -> bytes:
    """The bytes of the pack `name`."""
    return seal(cluster, semantics, name, [_encode(pack.records), _encode(pack.rows)])


def decode_pack(name: str, body: bytes, cluster: str) -> Pack:
    """Raises ArchiveDamaged."""
    place, frames = unseal(name, body, cluster, str)
    check_place(name, place, name)
    return Pack(*records_in(name, frames))
