"""Withholds documents from aggregates while the links that their exports read are stale.

The leader follows the links of all the space's documents (`LinkGuard`), and queries wait until they are confirmed.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Iterator, Mapping
from itertools import chain, islice

from cluster.shard.model.link_freshness import Freshness
from cluster.shard.persistence.cache import DocumentCache

AT_ONCE = 64


class CountedLinks:
    """The freshness of the links on which the aggregates of one space depend.

    prefixes: the links that the exports of the latest code can read.
    relinked: the changes of freshness that are still unprocessed.
    confirmed_at: the log index up to which changes must be indexed so that the index reflects the confirmed links.
    """

    def __init__(self, space: str, prefixes: frozenset[str], cache: DocumentCache) -> None:
        self._space, self._cache = space, cache
        self.prefixes = prefixes
        self.relinked: dict[str, Freshness] = {}
        self.confirmed_at = 0
        self._unconfirmed: OrderedDict[str, int] = OrderedDict()
        store = cache.indexer.store(space)
        codes = store.census(cache.interval[1]).codes
        self._unvisited: Iterator[str] | None = chain(*map(store.running, codes)) if prefixes else store.withheld()

    @property
    def is_busy(self) -> bool:
        return bool(self.relinked or self._unvisited)

    def delays(self, index: int) -> bool:
        """Return whether a query that reflects the changes up to this log index must wait."""
        return self.is_busy or next(iter(self._unconfirmed.values()), math.inf) <= index

    def advance(self, changed: Mapping[str, int], last_change: int) -> Iterator[tuple[str, bool]]:
        """Process the next changes, and yield whether each affected document is stale."""
        keys = list(islice(self._unvisited or (), AT_ONCE))
        self._unvisited = self._unvisited if len(keys) == AT_ONCE else None
        for key in keys:
            if self.prefixes:
                self._unconfirmed[key] = 0
                self._cache.get_freshness().requested[self._space, key] = None
            else:
                yield key, False

        for key in list(islice(self.relinked, AT_ONCE)):
            if (freshness := self.relinked.pop(key)) is Freshness.CONFIRMING:
                self._unconfirmed.setdefault(key, last_change)
            else:
                self._unconfirmed.pop(key, None)
                self.confirmed_at = max(self.confirmed_at, changed.get(key, 0))
                yield key, freshness is Freshness.STALE
