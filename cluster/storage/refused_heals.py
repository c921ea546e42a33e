"""The heals that this node's replicas have refused. Such a replica has a state that the majority has outvoted.

The refusal leaves no trace in the document, and the report on the divergence may never arrive. So a recovery reads these notes.
They belong to the node, because a split can move the document to another shard. A note is obsolete once its document has
reached the epoch of the heal.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from cluster.ids import DocumentId, LogIndex
from cluster.storage import keys
from cluster.storage.engine import Batch, Engine, Family

_PREFIX = b"\x00refused-heal/"
_BODY = struct.Struct(">QQ")


class RefusedHeal(NamedTuple):
    """entry: the index of the heal in the log. epoch: the one that the majority has entered there."""

    document: DocumentId
    entry: LogIndex
    epoch: int


def note(batch: Batch, heal: RefusedHeal) -> None:
    """Store a refusal, in place of an earlier one of the same document."""
    key = keys.record(_PREFIX, heal.document)
    batch.put(Family.META, key, keys.seal(Family.META, key, _BODY.pack(heal.entry, heal.epoch)))


def forget(batch: Batch, document: DocumentId) -> None:
    """Delete the note of a repaired document."""
    batch.delete(Family.META, keys.record(_PREFIX, document))


def stored(engine: Engine) -> list[RefusedHeal]:
    """All notes, including obsolete ones. Raises StorageDamaged."""
    return [
        RefusedHeal(keys.document_of(key[len(_PREFIX) :]), *_BODY.unpack(keys.unseal(Family.META, key, value)))
        for key, value in engine.scan(Family.META, _PREFIX, keys.after_prefix(_PREFIX))
    ]
