"""The summary that a shard keeps of its purged documents, in place of their tombstones (`cluster.shard.apply.purges`).

Any key without a checkpoint may have been purged, so every new document of a space starts from the space's floor.

Invariant: a command's outcome depends only on the floor in its own entry, never on the replica's stored floors. Those can be
ahead of the log after a snapshot or a restart.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec import Struct


class PurgeBounds(Struct, frozen=True, array_like=True):
    """Upper bounds on the documents that one shard has purged from one space.

    epoch: the highest epoch. New documents start above it, so positions, message IDs and fencing tokens never repeat.
    sessions_ms: the creation time of the newest session. New documents treat sessions up to that time as evicted, so a late
    retry never runs twice.
    changed: the last log entry that changed one of the documents. A feed that resumes before it would miss a deletion.
    deleted: whether the whole space was deleted.
    """

    epoch: int = 0
    sessions_ms: int = 0
    changed: int = 0
    deleted: bool = False

    def merge(self, by: PurgeBounds) -> PurgeBounds:
        """Return the floor that covers both this one and a later one."""
        bounds = max(self.epoch, by.epoch), max(self.sessions_ms, by.sessions_ms), max(self.changed, by.changed)
        return PurgeBounds(*bounds, by.deleted)


NO_FLOOR: Final = PurgeBounds()


def merge_floors(floors: Mapping[str, PurgeBounds], later: Mapping[str, PurgeBounds]) -> dict[str, PurgeBounds]:
    """Return the floors, by space, that cover both arguments."""
    return {**floors, **{space: floors.get(space, NO_FLOOR).merge(floor) for space, floor in later.items()}}


class PurgeRecord(Struct, frozen=True, array_like=True):
    """A replica's durable record of its shard's purges.

    through: the last purge that this replica applied to its current checkpoints. Up to that entry, replay skips the commands of
    documents without a checkpoint, because a creation always writes one.
    unswept: the spaces in which this replica may still store the history of purged documents.
    """

    floors: dict[str, PurgeBounds] = {}
    through: int = 0
    unswept: tuple[str, ...] = ()


NOTHING_PURGED: Final = PurgeRecord()
