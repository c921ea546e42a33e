"""The index behind a feed: the documents of one shard, ordered by their last change to an aggregate.

The shard stores no consumer progress. A consumer presents a `Cursor` and receives the current value of each document after it.
A slow consumer therefore costs nothing, and any consumer can resume on the next leader.

Invariant: a document is placed at the log entry of its last change, or at an earlier entry for which no cursor has been issued
yet. A leader that rebuilds the index places it at the last entry that changed the document in any way, which is no earlier. A
document may therefore be delivered twice, but is never skipped.

A document contributes either the value that its own code declares, which only a log entry changes, or nothing because it is
*masked*: the latest code withholds or cannot read that value. A deployment or an arriving bundle changes which documents are
masked without a log entry. A cursor therefore records the masking under which it was issued, and rewinds if that has changed.

A consumer that may not list the space gets the *public feed*, which has only the documents that a public index shows. A
checkpoint does not say whether a document was ever shown, so the leader remembers that (`PublishedDocuments`).

Invariant: the public feed names a document only if this leader has seen it in a public index. If the consumer may hold any
other document, because an earlier leader delivered it, the cursor is rejected. A removal is therefore never skipped silently.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from heapq import merge
from typing import Final

from msgspec import Raw, Struct
from sortedcontainers import SortedList  # type: ignore[import-untyped]

from cluster.documents.runtime import DeclaredAggregate
from cluster.errors import HistoryTrimmed, InvalidRequest
from cluster.raft.lineage import TIMELINE_MAX
from cluster.shard.model.decoders import of_json

PUBLIC: Final = "*"
"""The suffix of an aggregate's name that selects its public feed."""

ChangeKey = tuple[int, str, bool]
"""The log index of a document's last change, its key, and whether it contributes to the aggregate or is masked."""
_TIMELINES: Final = 1 << TIMELINE_MAX.bit_length()
_MASKINGS: Final = (1 << 63) // _TIMELINES


class Cursor(Struct, frozen=True, array_like=True):
    """A feed consumer's position in the changes of one shard. After a split, it is valid for both the parent and the child.

    basis: what the position is valid for. The low bits are the shard's timeline (`cluster.raft.lineage`), because new entries
    reuse the indexes of lost ones after a recovery. The high bits identify the masking, or are 0 if there is none. They share
    a field because nodes of release 0.3 would drop a new one, whereas they relay this one and rewind if it differs.
    index, key: the log entry and document last delivered. An empty key means that nothing of that entry was delivered.
    since: a log index. A document that no longer contributes to the aggregate is omitted if its last change is not after this
    index.

    All fields are zero or empty at the start of the feed.
    """

    basis: int = 0
    index: int = 0
    key: str = ""
    since: int = 0

    @property
    def seen(self) -> int:
        """The last log entry whose removals the consumer has received or does not need."""
        return max(self.index - 1, self.since)

    def resumed(self, basis: int, last: int, purged: int) -> Cursor:
        """Return the position from which to continue on the leader's basis. Raises HistoryTrimmed.

        last: the last entry that can be delivered.
        purged: the last entry that changed a purged document.
        """
        if not self.index:
            return Cursor(basis, since=last)
        if self.basis % _TIMELINES != basis % _TIMELINES:
            return Cursor(basis)
        if self.seen < purged:
            raise HistoryTrimmed("the feed has missed an erased document whose key is no longer stored; start it over")
        return self if self.basis == basis else Cursor(basis, since=self.seen)


cursor_of = of_json(Cursor, InvalidRequest, "invalid cursor")
"""Decodes a cursor received from another node."""


class ChangePage(Struct, frozen=True, array_like=True):
    """One page of a shard's feed.

    end: the end of the shard's hash range.
    more: whether further changes are already available.
    changes: one `{"document": key, "value": exported value}` for each changed document.
    """

    end: int
    cursor: Cursor
    more: bool
    changes: list[Raw]


class ChangeIndex:
    """An index that orders a shard's documents by their last change to one aggregate.

    unasked: the number of housekeeping rounds since the last query.
    passed: a log entry that cursors move past even if it changed no contribution.
    masked: whether this index has ever held a masked document. It stays set, so that the last upgrade rewinds no cursor.
    """

    __slots__ = ("_others", "_places", "_taking", "aggregate", "masked", "passed", "unasked")

    def __init__(self, aggregate: DeclaredAggregate) -> None:
        self.aggregate = aggregate
        self.unasked = 0
        self.passed = 0
        self.masked = False
        self._places: dict[str, ChangeKey] = {}
        self._taking = SortedList()
        self._others = SortedList()

    def basis(self, timeline: int, code_hash: bytes, unloaded: Iterable[bytes]) -> int:
        """Return the `Cursor.basis` for a timeline, the latest code, and the code versions that the leader lacks."""
        if not self.masked:
            return timeline
        digest = blake2b(b"".join([code_hash, *sorted(unloaded)]), digest_size=8).digest()
        return timeline + _TIMELINES * (int.from_bytes(digest) % _MASKINGS or 1)

    def given(self, shown: bytes | None, aggregate: DeclaredAggregate | None = None) -> bytes | None:
        """Return the value that this feed delivers for a document's exports, by default under the latest code."""
        return (aggregate or self.aggregate).given(shown)

    def check(self, cursor: Cursor, basis: int) -> None:
        """Raise HistoryTrimmed if this feed cannot name all documents that were removed after a cursor."""

    def record(self, key: str, index: int, *, included: bool, masked: bool) -> None:
        """Place a document that has a value in this feed, is masked, or neither, as of log entry `index`."""
        self.masked |= masked
        self.place(key, index, takes_part=included or masked)

    def takes_part(self, key: str) -> bool:
        """Return whether a document was last placed as contributing or masked."""
        return key in self._places and self._places[key][2]

    def place(self, key: str, index: int, *, takes_part: bool) -> None:
        """Record that log entry `index` changed a document."""
        self.remove(key)
        place = self._places[key] = (index, key, takes_part)
        self._listing(place).add(place)

    def remove(self, key: str) -> None:
        """Remove a document, if it is listed."""
        before = self._places.pop(key, None)
        if before is not None:
            self._listing(before).remove(before)

    def _listing(self, place: ChangeKey) -> SortedList:
        return self._taking if place[2] else self._others

    @property
    def newest(self) -> int:
        """The index of the last entry that changed a document."""
        indexes: list[int] = [listing[-1][0] for listing in (self._taking, self._others) if listing]
        return max([self.passed, *indexes])

    def between(self, cursor: Cursor, last: int) -> Iterator[ChangeKey]:
        """Return the changes after a cursor and up to entry `last`, in order."""
        after, end = (cursor.index, cursor.key, True), (last + 1,)
        others_after = max(after, (cursor.since + 1,))
        return merge(self._taking.irange(after, end, (False, False)), self._others.irange(others_after, end, (False, False)))


class PublishedDocuments:
    """A leader's memory of the documents that the public indexes of one aggregate have shown. It outlives rescans.

    code_hash, is_open: the latest code that has used it, and whether that code's gate is `anyone`.
    keys: the documents that this leader has seen in a public index.
    complete: whether the first scan has ended.
    unknown: the last log entry that changed any other document before that scan, or 0. It may have been a removal.
    """

    __slots__ = ("code_hash", "complete", "is_open", "keys", "unknown")

    def __init__(self) -> None:
        self.code_hash = b""
        self.is_open = False
        self.keys: set[str] = set()
        self.complete = False
        self.unknown = 0


class PublicChangeIndex(ChangeIndex):
    """The index behind a public feed. Documents that were never published only move its cursors."""

    __slots__ = ("published",)

    def __init__(self, aggregate: DeclaredAggregate, published: PublishedDocuments) -> None:
        super().__init__(aggregate)
        self.published = published

    def basis(self, timeline: int, code_hash: bytes, unloaded: Iterable[bytes]) -> int:
        """See Changes. A cursor of the full feed stays valid only if both feeds have the same documents."""
        return super().basis(timeline, code_hash, unloaded) ^ (0 if self.aggregate.lists_all else _TIMELINES)

    def given(self, shown: bytes | None, aggregate: DeclaredAggregate | None = None) -> bytes | None:
        """See Changes."""
        return (aggregate or self.aggregate).listed(shown)

    def check(self, cursor: Cursor, basis: int) -> None:
        """See Changes. If the basis differs, documents may have left the index without a log entry."""
        unknown = self.published.unknown
        if cursor.index and unknown and (cursor.seen < unknown or cursor.basis != basis):
            raise HistoryTrimmed("the feed may have missed a removal that only `listing` would reveal; start it over")

    def record(self, key: str, index: int, *, included: bool, masked: bool) -> None:
        """See Changes."""
        published = self.published
        if included:
            published.keys.add(key)
        elif not published.complete and key not in published.keys:
            published.unknown = max(published.unknown, index)
        super().record(key, index, included=included, masked=masked)

    def place(self, key: str, index: int, *, takes_part: bool) -> None:
        """See Changes."""
        self.passed = max(self.passed, index)
        if key in self.published.keys:
            super().place(key, index, takes_part=takes_part)
