"""Markers for divergence repairs (heals) that this node's replicas could not apply, leaving their state in the minority.

A rejected heal leaves no trace in the document, and the divergence report may never arrive, so a recovery reads these markers.
They are stored per node, because a split can move the document to another shard. A marker is obsolete once its document has
reached the heal's epoch.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from cluster.ids import DocumentId, LogIndex
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Engine, Family

_PREFIX = b"\x00refused-heal/"
_BODY = struct.Struct(">QQ")


class RefusedHeal(NamedTuple):
    """A marker that this node could not apply a divergence repair (heal), so its copy of the document is in the minority.

    entry: the log index of the heal.
    epoch: the epoch that the majority entered at that index.
    """

    document: DocumentId
    entry: LogIndex
    epoch: int


def note(batch: Batch, heal: RefusedHeal) -> None:
    """Store a marker, replacing any earlier one for the same document."""
    key = keys.checkpoint(_PREFIX, heal.document)
    batch.put(Family.META, key, keys.seal(Family.META, key, _BODY.pack(heal.entry, heal.epoch)))


def forget(batch: Batch, document: DocumentId) -> None:
    """Delete the marker of a repaired document."""
    batch.delete(Family.META, keys.checkpoint(_PREFIX, document))


def read_markers(engine: Engine) -> list[RefusedHeal]:
    """Return all markers, including obsolete ones. Raises StorageDamaged."""
    return [
        RefusedHeal(keys.document_of(key[len(_PREFIX) :]), *_BODY.unpack(keys.unseal(Family.META, key, value)))
        for key, value in engine.scan(Family.META, _PREFIX, keys.after_prefix(_PREFIX))
    ]
