"""Withholds documents from aggregates while the links that their exports read are stale.

The index has a digest of each copy. The leader keeps one *shared watch* per source, which confirms all copies with the source's
digest. It loads and follows only the other documents (`LinkGuard`), until their copies match again.

All pending work has a log index, and delays the queries that must reflect that index. Later work cannot starve them.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Iterator, Mapping
from itertools import chain, islice
from typing import Final

from cluster.shard.indexes.store import Entry, IndexStore
from cluster.shard.model.link_freshness import EMPTY_COPY, SHARED, AccessChecks, Freshness
from cluster.shard.storage.engine import Batch

AT_ONCE = 64
PATIENCE_MS: Final = 5_000.0
"""How long queries wait for a document's turn to be updated. After that, it is withheld."""


class CountedLinks:
    """The freshness of the links on which the aggregates of one space depend.

    sources: the state of each shared watch, and the digest of the copies that are usable in that state, if any are.
    followed: the documents that need their own watches, each with its state for as long as it has none.
    confirmed_at: the log index up to which changes must be indexed so that the index reflects the confirmed links.
    """

    def __init__(self, space: str, store: IndexStore, checks: AccessChecks) -> None:
        self._space = space
        self._checks = checks
        self._store = store
        self.sources: dict[str, tuple[Freshness, bytes]] = {}
        self.followed: dict[str, Freshness] = {}
        self.confirmed_at = 0

        self._opening: set[str] = set()
        """The sources that were in the index at the start, and have neither responded nor timed out."""
        self._blocked: dict[str, dict[str, None]] = {}
        """The documents that wait for each unconfirmed source."""
        self._dropped: dict[str, None] = {}
        """The sources that may have lost their last document."""

        self._unscanned: OrderedDict[str, int] = OrderedDict()
        self._unchecked: OrderedDict[str, int] = OrderedDict()
        self._unconfirmed: OrderedDict[str, tuple[int, float]] = OrderedDict()
        self._scan: Iterator[str] = chain(self._open_sources(), self._store.withheld())
        self._scan_index: int | None = 0

    @property
    def is_busy(self) -> bool:
        return bool(self._scan_index is not None or self._unscanned or self._unchecked or self._dropped)

    @property
    def deadline_ms(self) -> float:
        return next((until_ms for _, until_ms in self._unconfirmed.values()), math.inf)

    def delays(self, index: int) -> bool:
        """Return whether a query that reflects the changes up to this log index must wait."""
        unconfirmed = (since for since, _ in self._unconfirmed.values())
        pending = chain([self._scan_index], unconfirmed, self._unscanned.values(), self._unchecked.values())
        return bool(self._opening) or any(since is not None and since <= index for since in pending)

    def note_source(self, link: str, freshness: Freshness, digest: bytes, index: int) -> None:
        """Record the state of a shared watch. An empty copy is never stale."""
        if link in self.sources and freshness is not Freshness.CONFIRMING:
            usable = EMPTY_COPY if freshness is Freshness.STALE else digest
            self.sources[link] = freshness, usable
            if link in self._opening:
                self._unscanned[link] = 0
            else:
                self._unscanned.setdefault(link, index)
            self._opening.discard(link)

    def note_document(self, key: str, index: int) -> None:
        """Record that a document's freshness may have changed."""
        self._unchecked[key] = min(index, self._unchecked.get(key, index))

    def note_entry(self, old: Entry, new: Entry, index: int) -> None:
        """Record a change of the index."""
        if old.links != new.links:
            is_upgrade = old.code_hash and new.code_hash and old.code_hash != new.code_hash  # it may read copies of any age
            since = 0 if is_upgrade else index
            self.note_document(old.key or new.key, since)
            self._dropped |= {link: None for link in old.links if link not in new.links}

    def advance(self, changed: Mapping[str, int], now_ms: float, batch: Batch) -> Iterator[tuple[str, bool]]:
        """Do a slice of the pending work, and yield whether each affected document is stale."""
        for link in [self._dropped.popitem()[0] for _ in range(min(AT_ONCE, len(self._dropped)))]:
            if not self._store.has_source(link):
                self.sources.pop(link, None)
                self._blocked.pop(link, None)
                self._opening.discard(link)

        for _ in range(AT_ONCE):
            if self._scan_index is None and self._unscanned:
                link, self._scan_index = self._unscanned.popitem(last=False)
                self._scan = self._affected_by(link)
            if self._scan_index is None:
                break
            if (key := next(self._scan, None)) is None:
                self._scan_index = None
            elif key:
                self.note_document(key, self._scan_index)

        for key in list(islice(self._unchecked, 2 * AT_ONCE)):
            index = self._unchecked.pop(key)
            entry = self._store.entry(key, batch)
            if (freshness := self._check(key, entry.links)) is Freshness.CONFIRMING:
                since, until_ms = self._unconfirmed.get(key, (index, now_ms + PATIENCE_MS))
                self._unconfirmed[key] = min(since, index), until_ms
                continue
            if self._unconfirmed.pop(key, None) or entry.is_stale or key in self.followed:
                self.confirmed_at = max(self.confirmed_at, changed.get(key, 0))
            if entry.is_stale != (freshness is Freshness.STALE):
                yield key, not entry.is_stale

        for key in [key for key, (_, until_ms) in islice(self._unconfirmed.items(), AT_ONCE) if until_ms <= now_ms]:
            del self._unconfirmed[key]
            yield key, True

    def _open_sources(self) -> Iterator[str]:
        """Watch the sources in the index. Yields an empty key for each, so that it counts toward the slice."""
        for link in self._store.sources():
            if self._watch(link)[0] is Freshness.CONFIRMING:
                self._opening.add(link)
            else:
                self._unscanned[link] = 0
            yield ""

    def _watch(self, link: str) -> tuple[Freshness, bytes]:
        """Return the state of a source, and request its watch if it has none. An unknown source confirms no copy."""
        if link not in self.sources and "/" in link:
            self.sources[link] = Freshness.CONFIRMING, b""
            self._checks.get_freshness().requested[self._space, SHARED + link] = None
        return self.sources.setdefault(link, (Freshness.CURRENT, b""))

    def _affected_by(self, link: str) -> Iterator[str]:
        """Yield the documents that a source has blocked or does not confirm."""
        yield from self._blocked.pop(link, ())
        if link in self.sources and self.sources[link][0] is not Freshness.CONFIRMING:
            yield from self._store.differing(link, self.sources[link][1])

    def _check(self, key: str, copies: Mapping[str, bytes]) -> Freshness:
        """Return the state of a document's copies, and have it followed if a source that responds does not confirm one."""
        name = (self._space, key)
        freshness = self._checks.get_freshness()
        doubted = {link: self.sources[link][0] for link, digest in copies.items() if self._watch(link)[1] != digest}
        for link in filter(doubted.get, doubted):
            self._blocked.setdefault(link, {})[key] = None

        if Freshness.CURRENT not in doubted.values():
            self.followed.pop(key, None)
        elif self.followed.setdefault(key, Freshness.CONFIRMING) is Freshness.CONFIRMING and not freshness.follows(name):
            freshness.requested[name] = None

        if freshness.follows(name):
            own = freshness.of(name, frozenset([link.partition("/")[0] for link in copies]))
            if own is not Freshness.CONFIRMING:
                return own
        return max([self.followed.get(key, Freshness.CURRENT), *doubted.values()])
