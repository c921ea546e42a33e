"""Large files, whose bytes are beside the documents that name them.

A file is in pieces of 32 MiB, so most files are one object. A piece has parts, as the disks of nodes have them. They are not
compressed: photos and films are already, and every node must write the same bytes.

The day in a name is that on which the piece was stored. A file that is named again after nobody needed it for long gets new
objects. So no node relies on old ones that are just being deleted.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from cluster.archive.names import FILES
from cluster.archive.objects import check_place, seal, unseal

_NAME: Final = re.compile(r"file/([0-9a-f]{64})/(\d{3,})-(\d{4}-\d\d-\d\d)")


class FileName(NamedTuple):
    """A piece of a file. hash: SHA-256 of the whole, in hexadecimal. number: from 0 on. day: in UTC."""

    hash: str
    number: int
    day: str

    def __str__(self) -> str:
        return piece_prefix(self.hash, self.number) + self.day


def piece_prefix(hash: str, number: int) -> str:
    """What the names of all objects with this piece begin with. They have the same parts."""
    return f"{FILES}{hash}/{number:03d}-"


def parse_file_name(name: str) -> FileName | None:
    """None if no node gave this name."""
    found = _NAME.fullmatch(name)
    return None if found is None else FileName(found[1], int(found[2]), found[3])


class Piece(NamedTuple):
    """size: of the whole file."""

    size: int
    parts: list[bytes]


def encode_piece(cluster: str, hash: str, number: int, piece: Piece) -> bytes:
    """The bytes of a piece."""
    return seal(cluster, 0, (hash, number, piece.size), piece.parts, compressed=False)


def decode_piece(name: str, body: bytes, cluster: str, hash: str, number: int) -> Piece:
    """Raises ArchiveDamaged, which names the object. Whoever has all pieces checks the hash."""
    (*place, size), parts = unseal(name, body, cluster, tuple[str, int, int], compressed=False)
    check_place(name, place, [hash, number])
    return Piece(size, parts)
