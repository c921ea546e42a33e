"""The format of history objects, which hold the old commands that nodes delete from their disks.

An object holds history rows of one document and one epoch. Each node archives the rows that it deletes, so objects of different
nodes overlap, and are equal where they do. The names show which objects are adjacent, so a reader finds the start of a history
without reading the objects. As in erasure markers, a document is identified by a hash of its name.

Invariant: a document's commands from before an erasure never connect to later ones. The last command before the erasure was
still on disk, and is never archived.
"""

from __future__ import annotations

import re
from typing import NamedTuple

import msgspec

from cluster.errors import ArchiveDamaged
from cluster.ids import DocumentId, NodeId
from cluster.shard.archive.names import HISTORY
from cluster.shard.archive.objects import check_identity, seal, unseal
from cluster.shard.model.purge_summary import HASH_BYTES, hash_of

HistoryPosition = tuple[int, int]
"""The epoch and index of a command."""
Rows = list[tuple[int, int, bytes]]
"""(first index, count, body) of each row, as stored by `cluster.shard.storage.history`."""

_PLACE = r"(\d+)\.(\d+)"
_NAME = re.compile(
    rf"history/([0-9a-f]{{{2 * HASH_BYTES}}})/{_PLACE}-{_PLACE}"
    r"-(\d{4}-\d\d-\d\d)-([^/]+)-(\d{8,})-(\d{10,})"
)
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Rows).decode


class HistoryName(NamedTuple):
    """The name of an archived object that holds old commands of one document.

    document: the hash of the document's name.
    start: the position of the first command.
    until: the position after the last command.
    day: the date of the last command.
    node, boot, number: the writing node, its boot count, and the object's sequence number within that boot.
    """

    document: bytes
    start: HistoryPosition
    until: HistoryPosition
    day: str
    node: NodeId
    boot: int
    number: int

    def __str__(self) -> str:
        span = f"{self.start[0]}.{self.start[1]}-{self.until[0]}.{self.until[1]}"
        return f"{HISTORY}{self.document.hex()}/{span}-{self.day}-{self.node}-{self.boot:08d}-{self.number:010d}"


def parse_history_name(name: str) -> HistoryName | None:
    """Parse the name of a history object, or return None if it is not valid."""
    found = _NAME.fullmatch(name)
    if found is None:
        return None
    document, epoch, index, until_epoch, until_index, day, node, boot, number = found.groups()
    start = (int(epoch), int(index))
    until = (int(until_epoch), int(until_index))
    return HistoryName(bytes.fromhex(document), start, until, day, NodeId(node), int(boot), int(number))


def history_folder(cluster: str, document: DocumentId) -> str:
    """Return the name prefix of all history objects of a document."""
    return f"{HISTORY}{hash_of(cluster, document).hex()}/"


def encode_history(cluster: str, semantics: int, name: str, rows: Rows) -> bytes:
    """Encode the history object `name`."""
    return seal(cluster, semantics, name, [_encode(rows)])


def decode_history(name: str, body: bytes, cluster: str) -> Rows:
    """Decode a history object. Raises ArchiveDamaged."""
    identity, frames = unseal(name, body, cluster, str)
    check_identity(name, identity, name)
    try:
        return _decode(frames[0])
    except (msgspec.DecodeError, IndexError) as error:
        raise ArchiveDamaged(f"{name} cannot be read: {error}", object=name) from error
