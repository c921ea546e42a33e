"""Creates erasure markers for the erasures in shipped log entries."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial

from cluster.documents.runtime import ERASE_CHANNEL
from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, LogIndex, ShardId
from cluster.shard.archive.erasure_markers import ErasureMarkerName, encode_erased
from cluster.shard.archive.logs import Piece
from cluster.shard.archive.objects import Upload
from cluster.shard.model.entries import SPLIT_MARK, CommandKind, decode_entry
from cluster.shard.persistence.erased_history import erased_through
from cluster.shard.replica import ShardReplica

_MARK = ERASE_CHANNEL.encode()


def notes_of(cluster: str, pieces: list[Piece], replicas: Mapping[ShardId, ShardReplica]) -> Iterator[Upload]:
    """Yield a marker for each erasure in `pieces`. Erasures are rare, so each entry is searched before it is decoded."""
    for part, runs in pieces:
        for run in runs:
            for position, payload in enumerate(run.payloads):
                if _MARK in payload and payload[0] != SPLIT_MARK:
                    entry = LogIndex(run.first_index + position)
                    for offset, document in _erased_by(payload, entry, replicas.get(part.shard)):
                        name = str(ErasureMarkerName(part.shard, part.timeline, entry, offset))
                        yield Upload(name, partial(encode_erased, cluster, document))


def _erased_by(payload: bytes, entry: LogIndex, replica: ShardReplica | None) -> Iterator[tuple[int, DocumentId]]:
    """Yield the documents that an entry erased.

    Older log semantics reject the erasure of a frozen one, as its history shows.
    """
    for offset, command in enumerate(decode_entry(payload).commands):
        document = DocumentId(command.space, command.key)
        if command.kind == CommandKind.ERASE and (replica is None or _has_erased(replica, document, entry)):
            yield offset, document


def _has_erased(replica: ShardReplica, document: DocumentId, entry: LogIndex) -> bool:
    """Whether a replica erased a document. Returns True if in doubt, so that no restore brings the document back."""
    if not replica.cache.owns(document.space, document.key) or replica.incomplete:
        return True
    if replica.cache.floor(document.space).changed >= entry:  # its history may have been purged
        return True
    try:
        return erased_through(replica.stored.history, document) >= entry
    except StorageDamaged:
        return True
