"""Archives documents' old commands before this node deletes them from its disk.

Every node archives what it deletes itself. Nodes therefore need no coordination, and a change of leader leaves no gap.
Documents are processed one at a time, because deletion is never urgent. While the store is unavailable, the commands stay on
disk.

Invariant: no object contains a gap or leads up to one. A replica that was offline can be missing commands in the middle of a
history. Either the other replicas have archived those commands and all earlier ones, or they have erased them, in which case
nothing may connect the earlier commands to the later ones.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import Final

from cluster.ids import DocumentId, NodeId
from cluster.node.core.archiving.uploads import Uploads
from cluster.shard.archive.history import HistoryName, HistoryPosition, encode_history
from cluster.shard.archive.names import day_of
from cluster.shard.archive.objects import Upload
from cluster.shard.model.entries import CommandKind, decode_row, row_time_ms
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.purge_summary import hash_of
from cluster.shard.storage.history import HistoryStore, StoredCommands

OBJECT_BYTES: Final = 256 * 1024
"""The size of the rows in one object. Reading them takes a millisecond or two."""


class HistoryShipper:
    """The uploader that archives a document's old commands before history retention deletes them.

    keep_ms: the archive's retention period. Older commands are not uploaded.
    on_arrived: called after each upload, so that a deletion that was waiting for the upload is retried.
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
        self._until: HistoryPosition = (0, 0)
        """The position up to which that document's commands are archived."""
        self._number = 0
        self.waits = False
        """Whether an upload is in flight."""

    def start_over(self) -> None:
        """Forget the progress on the current document, because the store may not have its earlier objects."""
        self._document = None

    def has(self, history: HistoryStore, wall_ms: float, document: DocumentId, boundary: StoredCommands) -> bool:
        """Whether a document's history before the row `boundary` is archived. If not, start uploading the next part.

        Raises StorageDamaged.
        """
        if row_time_ms(boundary.body) < wall_ms - self._keep_ms:
            return True
        first = history.first(document)
        assert first is not None, "there is a value"
        if self._document != document or self._until < first.first:
            self._document = document
            self._until = first.first
        while self._until < boundary.first and not self.waits and not self._uploads.ended:
            self._ship(history, document, boundary)
        return self._until >= boundary.first

    def _ship(self, history: HistoryStore, document: DocumentId, boundary: StoredCommands) -> None:
        """Upload the next object's worth of rows, or skip them if they lead up to a gap."""
        values = history.between(document, self._until, boundary.first, OBJECT_BYTES)
        rows = [value for value in values if value.epoch == values[0].epoch]
        (epoch, index) = rows[-1].last
        behind = (boundary.epoch, boundary.first_index + 1)
        following = history.between(document, (epoch, index + 1), behind, 0)[0]
        until = following.first

        gaps = [number for number, pair in enumerate(pairwise([*rows, following]), 1) if not _are_contiguous(*pair)]
        rows = rows[max(gaps, default=0) :]
        if not rows:
            self._until = until
            return

        self._number += 1
        day = day_of(row_time_ms(rows[-1].body))
        writer = (self._node, self._boot, self._number)
        cluster = self._cluster_id.hex()
        name = str(HistoryName(hash_of(cluster, document), rows[0].first, until, day, *writer))
        content = [(row.first_index, row.count, row.body) for row in rows]
        self.waits = True
        encode = partial(encode_history, cluster, self._metadata.log_version, name, content)
        self._uploads.add(Upload(name, encode), partial(self._on_stored, until))

    def _on_stored(self, until: HistoryPosition, now_ms: float) -> None:
        self.waits = False
        self._until = until
        self.on_arrived(now_ms)


def _are_contiguous(before: StoredCommands, after: StoredCommands) -> bool:
    """Whether no commands are missing between two rows. A thaw continues the hash chain of another replica."""
    if before.epoch == after.epoch:
        return before.last[1] + 1 == after.first_index
    row = decode_row(after.body)
    return row.before == decode_row(before.body).after or row.commands[0].kind == CommandKind.THAW
