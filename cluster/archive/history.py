"""Old commands of documents, which nodes delete from their disks.

An object has some rows of the history of one document, all of one epoch. Each node stores what it deletes, so objects of
several nodes overlap, and are equal there.

The names say which objects follow each other. So whoever reads a history finds the beginning without reading what is between.

Invariant: nothing joins what a document had before an erasure with what came later. The last command before it was still on the
disks, and is stored nowhere.
As in notes of erasures, documents are there by a hash of their name.
"""

from __future__ import annotations

import re
from typing import NamedTuple

import msgspec

from cluster.archive.erased import HASH_BYTES, hash_of
from cluster.archive.names import HISTORY
from cluster.archive.objects import check_place, seal, unseal
from cluster.errors import ArchiveDamaged
from cluster.ids import DocumentId, NodeId

Place = tuple[int, int]
"""Epoch and index of a command."""
Rows = list[tuple[int, int, bytes]]
"""(first index, count, body) of each row, as `cluster.storage.history` has them."""

_PLACE = r"(\d+)\.(\d+)"
_NAME = re.compile(
    rf"history/([0-9a-f]{{{2 * HASH_BYTES}}})/{_PLACE}-{_PLACE}"
    r"-(\d{4}-\d\d-\d\d)-([^/]+)-(\d{8,})-(\d{10,})"
)
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Rows).decode


class HistoryName(NamedTuple):
    """An object with old commands.

    document: the hash of its name. start: the first command. until: what follows the last one. day: of the last command. node,
    boot, number: who wrote it, and how many it had written since it started.
    """

    document: bytes
    start: Place
    until: Place
    day: str
    node: NodeId
    boot: int
    number: int

    def __str__(self) -> str:
        places = f"{self.start[0]}.{self.start[1]}-{self.until[0]}.{self.until[1]}"
        return f"{HISTORY}{self.document.hex()}/{places}-{self.day}-{self.node}-{self.boot:08d}-{self.number:010d}"


def parse_history_name(name: str) -> HistoryName | None:
    """None if no node gave this name."""
    found = _NAME.fullmatch(name)
    if found is None:
        return None
    document, epoch, index, until_epoch, until_index, day, node, boot, number = found.groups()
    start, until = (int(epoch), int(index)), (int(until_epoch), int(until_index))
    return HistoryName(bytes.fromhex(document), start, until, day, NodeId(node), int(boot), int(number))


def history_folder(cluster: str, document: DocumentId) -> str:
    """What the names of all objects with commands of a document begin with."""
    return f"{HISTORY}{hash_of(cluster, document).hex()}/"


def encode_history(cluster: str, semantics: int, name: str, rows: Rows) -> bytes:
    """The bytes of the object `name`."""
    return seal(cluster, semantics, name, [_encode(rows)])


def decode_history(name: str, body: bytes, cluster: str) -> Rows:
    """Raises ArchiveDamaged, which names the object."""
    place, frames = unseal(name, body, cluster, str)
    check_place(name, place, name)
    try:
        return _decode(frames[0])
    except (msgspec.DecodeError, IndexError) as error:
        raise ArchiveDamaged(f"{name} cannot be read: {error}", object=name) from error
