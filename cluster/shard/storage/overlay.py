"""An in-memory overlay of changes on top of an engine's data. Reads see the data as if the changes had been applied."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Iterator
from operator import itemgetter

from sortedcontainers import SortedDict  # type: ignore[import-untyped]

from cluster.shard.storage.engine import Batch, Family

Pairs = Iterator[tuple[bytes, bytes]]


class _Table:
    """The overlay's pending changes to one column family.

    changed: the latest value of each key, or None if it was deleted.
    gone: the deleted ranges, as a map from start to end.

    Invariants: ranges neither overlap nor touch. A deleted range hides the engine's data, but never a key in `changed`.
    """

    __slots__ = ("changed", "gone")

    def __init__(self) -> None:
        self.changed: SortedDict[bytes, bytes | None] = SortedDict()
        self.gone: SortedDict[bytes, bytes] = SortedDict()

    def delete_range(self, start: bytes, end: bytes) -> None:
        for key in list(self.changed.irange(start, end, (True, False))):
            del self.changed[key]
        before = self.gone.bisect_right(start) - 1
        if before >= 0 and self.gone.peekitem(before)[1] >= start:
            start = self.gone.peekitem(before)[0]
        for other in list(self.gone.irange(start, end)):
            end = max(end, self.gone.pop(other))
        self.gone[start] = end

    def hides(self, key: bytes) -> bool:
        """Whether the overlay supersedes the underlying value of this key."""
        if key in self.changed:
            return True
        before = self.gone.bisect_right(key) - 1
        return before >= 0 and bool(key < self.gone.peekitem(before)[1])


class Overlay:
    """An in-memory layer of writes and deletions on top of the storage engine. Reads merge it with the engine's data."""

    def __init__(self) -> None:
        self._tables = {family: _Table() for family in Family}

    def write(self, batch: Batch) -> None:
        """Add the changes of a batch."""
        for family, key, value, end in batch.operations:
            table = self._tables[family]
            if value is not None or end is None:
                table.changed[key] = value
            elif key < end:
                table.delete_range(key, end)

    def hides(self, family: Family, key: bytes) -> bool:
        """Whether the overlay supersedes the underlying value of this key, in which case `get` has the current one."""
        return self._tables[family].hides(key)

    def get(self, family: Family, key: bytes) -> bytes | None:
        """Return the current value of a key for which `hides` is true."""
        value: bytes | None = self._tables[family].changed.get(key)
        return value

    def scan(self, family: Family, start: bytes, end: bytes, below: Pairs, limit: int | None, reverse: bool) -> Pairs:
        """Implement `Engine.scan` by merging with `below`, the underlying pairs in the same range and order."""
        table = self._tables[family]
        changed = [(key, table.changed[key]) for key in table.changed.irange(start, end, (True, False), reverse)]
        seen = _Table()  # a copy, so that later writes do not affect the result
        seen.changed.update(changed)
        seen.gone.update(table.gone)
        present = ((key, value) for key, value in changed if value is not None)
        visible = (pair for pair in below if not seen.hides(pair[0]))
        return itertools.islice(heapq.merge(visible, present, key=itemgetter(0), reverse=reverse), limit)
