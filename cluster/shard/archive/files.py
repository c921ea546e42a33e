"""The archive format of large files, which are stored separately from the documents that reference them.

A file is divided into pieces of 32 MiB, so most files are one object. A piece consists of the same chunks as on the nodes'
disks. They are not compressed, because photos and videos already are, and because every node must write the same bytes.

A piece's name includes the day on which it was stored. A file that is referenced again after a long time gets new objects, so
no node relies on old ones that retention may be deleting.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from cluster.shard.archive.names import FILES
from cluster.shard.archive.objects import check_identity, seal, unseal

_NAME: Final = re.compile(r"file/([0-9a-f]{64})/(\d{3,})-(\d{4}-\d\d-\d\d)")


class FileName(NamedTuple):
    """The object name of one piece of a large file. The archive stores each file as one object per piece.

    hash: the SHA-256 of the whole file, in hexadecimal.
    number: the number of the piece within the file, starting at 0.
    day: the UTC date on which the piece was stored.
    """

    hash: str
    number: int
    day: str

    def __str__(self) -> str:
        return piece_prefix(self.hash, self.number) + self.day


def piece_prefix(hash: str, number: int) -> str:
    """Return the name prefix of all copies of a piece. They have identical content."""
    return f"{FILES}{hash}/{number:03d}-"


def parse_file_name(name: str) -> FileName | None:
    """Parse the name of a piece, or return None if it is not valid."""
    found = _NAME.fullmatch(name)
    return None if found is None else FileName(found[1], int(found[2]), found[3])


class Piece(NamedTuple):
    """The content of one archived piece of a large file.

    size: the size of the whole file.
    parts: the chunks that make up this piece. They are the same chunks in which nodes store the file on disk.
    """

    size: int
    parts: list[bytes]


def encode_piece(cluster: str, hash: str, number: int, piece: Piece) -> bytes:
    """Encode a piece."""
    return seal(cluster, 0, (hash, number, piece.size), piece.parts, compressed=False)


def decode_piece(name: str, body: bytes, cluster: str, hash: str, number: int) -> Piece:
    """Decode a piece. Raises ArchiveDamaged. The caller must verify the file's hash once it has all pieces."""
    (*identity, size), parts = unseal(name, body, cluster, tuple[str, int, int], compressed=False)
    check_identity(name, identity, [hash, number])
    return Piece(size, parts)
