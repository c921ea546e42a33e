"""The periodic pass over a shard's cache, which writes the checkpoints that are due and measures the changed documents.

Invariant: a pass visits only the documents that have changed.
"""

from __future__ import annotations

from collections.abc import Callable, Container

from cluster.foundation.empty import NO_ITEMS
from cluster.ids import LogIndex, Name
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence import slicing
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.eviction import WEIGHED_AT_ONCE, evict_ended, free_moved
from cluster.shard.storage.engine import Batch

IDLE_MS = 5_000.0
"""A document that has been idle for this long is checkpointed in the next housekeeping pass."""
IDLE_MS_MAX = 60_000.0
IDLE_BYTES = 256 * 1024
"""A document that uses more memory than this must be idle for longer, up to IDLE_MS_MAX.

Otherwise a document with thousands of sessions would write a megabyte for each occasional message.
"""


def housekeep(
    cache: DocumentCache,
    now_ms: float,
    applied: LogIndex,
    batch: Batch,
    pinned: Container[Name],
    cut: LogIndex,
    expired: Callable[[], bool],
    *,
    has_room: bool = True,
) -> bool:
    """Write the checkpoints that are due, measure the changed documents, and evict the ended ones.

    Return False if `expired()` ended the pass early, which can happen because thousands of documents may be due.

    applied: the last entry that was applied completely.
    pinned: the watched documents, which are not evicted.
    cut: the next truncation point of the log. Checkpoints that are missing entries up to it are due, as are idle documents.
    Large documents are left to the truncation, which knows whether they are worth saving.
    has_room: whether the disk accepts writes that could be deferred. The log retains whatever is not checkpointed.
    """
    if not evict_ended(cache, pinned, expired):  # first, because their checkpoints must have been written
        return False
    if not free_moved(cache, expired):
        return False
    current = cache.housekeeping or HousekeepingPass()
    saved = not (has_room and cache.writes_checkpoints) or current.save_due(cache, now_ms, cut, batch, expired)
    done = saved and current.weigh_touched(cache, now_ms, expired)
    cache.track_housekeeping(current if current.unfinished else None)
    if done and has_room:
        cache.note_written(applied, batch)
    return done


class HousekeepingPass:
    """The documents that one pass has yet to write and to measure. Each list is built once and processed in slices."""

    __slots__ = ("_saving", "_unweighed")

    def __init__(self) -> None:
        self._saving: list[LiveDocument] = NO_ITEMS
        self._unweighed: list[LiveDocument] = NO_ITEMS

    @property
    def unfinished(self) -> bool:
        """Whether the next `housekeep` resumes a pass that ran out of time."""
        return bool(self._saving or self._unweighed)

    def save_due(self, cache: DocumentCache, now_ms: float, cut: LogIndex, batch: Batch, expired: Callable[[], bool]) -> bool:
        """Checkpoint the documents that are idle or have unsaved entries up to `cut`. Return False if time ran out."""
        if not self.unfinished:  # a resumed pass must not scan all unsaved documents again
            cache.save_on_return(cut)
            idle_before_ms = now_ms - IDLE_MS
            due = [
                live
                for live in cache.unsaved.values()
                if (live.touched_ms <= idle_before_ms and _rests(live, now_ms))
                or (live.first_unsaved <= cut and slicing.is_worth_saving(live, 0))
            ]
            self._saving = due[::-1]

        while self._saving:
            live = self._saving.pop()
            if cache.unsaved.get(live.id) is live and not slicing.postpone(cache, live):
                cache.save_soon(live, batch)
            if expired():
                return not self._saving
        return True

    def weigh_touched(self, cache: DocumentCache, now_ms: float, expired: Callable[[], bool]) -> bool:
        """Measure the documents that commands have changed. Return False if time ran out."""
        if not self._unweighed:
            self._unweighed = cache.begin_weighing(now_ms)
        while self._unweighed:
            live = self._unweighed.pop()
            if cache.documents.get(live.id) is live:
                cache.weigh(live)
            if len(self._unweighed) % WEIGHED_AT_ONCE == 0 and expired():
                return not self._unweighed
        return True


def _rests(live: LiveDocument, now_ms: float) -> bool:
    """Whether a document that has been idle for IDLE_MS has also waited as long as its size requires."""
    return now_ms - live.touched_ms >= min(IDLE_MS * live.weighed_bytes / IDLE_BYTES, IDLE_MS_MAX)
