"""Stores old commands of documents before this node deletes them from its disk.

Every node stores what it deletes itself. So none has to know what another one has done, and there is no gap whoever leads.

One document after the other has its turn: deleting old commands is never urgent. While the store is away, they stay.

Invariant: no object has a gap, or leads up to one. A replica that was away can lack commands in the middle of a history. The
others have stored and deleted these, and what was before them. Or they have erased it: then nothing may lead from there to what
came later.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import Final

from cluster.archive.erased import hash_of
from cluster.archive.history import HistoryName, Place, encode_history
from cluster.archive.names import day_of
from cluster.archive.objects import Upload
from cluster.core.archiving.uploads import Uploads
from cluster.ids import DocumentId, NodeId
from cluster.shard.model.entries import CommandKind, decode_row, row_time_ms
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.storage.history import HistoryStore, StoredCommands

OBJECT_BYTES: Final = 256 * 1024
"""Rows of one object. Reading them takes a millisecond or two."""


class HistoryShipper:
    """keep_ms: what is older than this is not stored, because the archive would delete it.

    on_arrived: called when an object has arrived, so that whoever wants to delete something asks again.
    """

    def __init__(
        self, metadata: MetadataCache, cluster_id: bytes, node: NodeId, boot: int, uploads: Uploads, keep_ms: float
    ) -> None:
        self._metadata = metadata
        self._cluster_id = cluster_id
        self._node = node
        self._boot = boot
        self._uploads = uploads
        self._keep_ms = keep_ms
        self.on_arrived: Callable[[float], None] = lambda now_ms: None
        self._document: DocumentId | None = None
        self._until: Place = (0, 0)
        """The archive has the commands of that document up to here."""
        self._number = 0
        self.waits = False
        """Whether an object is on its way."""

    def start_over(self) -> None:
        """The store is another archive, which lacks what has arrived of the present document."""
        if not self.waits:
            self._document = None

    def has(self, history: HistoryStore, wall_ms: float, document: DocumentId, place: StoredCommands) -> bool:
        """Whether the archive has everything that a document's history has before a value. If not, the next part is on its way
        afterwards. Raises StorageDamaged.
        """
        if row_time_ms(place.body) < wall_ms - self._keep_ms:
            return True
        first = history.first(document)
        assert first is not None, "there is a value"
        if self._document != document or self._until < first.first:
            self._document, self._until = document, first.first
        while self._until < place.first and not self.waits and not self._uploads.ended:
            self._ship(history, document, place)
        return self._until >= place.first

    def _ship(self, history: HistoryStore, document: DocumentId, place: StoredCommands) -> None:
        """Store the next rows that belong into one object, or pass them if they lead up to a gap."""
        values = history.between(document, self._until, place.first, OBJECT_BYTES)
        rows = [value for value in values if value.epoch == values[0].epoch]
        (epoch, index), behind = rows[-1].last, (place.epoch, place.first_index + 1)
        following = history.between(document, (epoch, index + 1), behind, 0)[0]
        until = following.first
        gaps = [number for number, pair in enumerate(pairwise([*rows, following]), 1) if not _joined(*pair)]
        rows = rows[max(gaps, default=0) :]
        if not rows:
            self._until = until
            return
        self._number += 1
        day, writer = day_of(row_time_ms(rows[-1].body)), (self._node, self._boot, self._number)
        cluster = self._cluster_id.hex()
        name = str(HistoryName(hash_of(cluster, document), rows[0].first, until, day, *writer))
        content = [(row.first_index, row.count, row.body) for row in rows]
        self.waits = True
        encode = partial(encode_history, cluster, self._metadata.semantics, name, content)
        self._uploads.add(Upload(name, encode), partial(self._stored, until))

    def _stored(self, until: Place, now_ms: float) -> None:
        self.waits, self._until = False, until
        self.on_arrived(now_ms)


def _joined(before: StoredCommands, after: StoredCommands) -> bool:
    """Whether no commands are missing between two values. A thaw goes on with the chain of another replica."""
    if before.epoch == after.epoch:
        return before.last[1] + 1 == after.first_index
    row = decode_row(after.body)
    return row.before == decode_row(before.body).after or row.commands[0].kind == CommandKind.THAW
