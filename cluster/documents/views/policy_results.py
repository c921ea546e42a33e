"""The caches for the results of one document's gate and policies. A write costs time only for the results that it drops.

The result of a policy that has failed is None.

Tracking keys makes each evaluation slower, so a document uses `ResultsByField` until it has a permit, and then `ResultsByKey`.
"""

from __future__ import annotations

from typing import Final

from cluster.documents.state import Changes
from cluster.documents.state.record_redaction import Policy
from cluster.documents.state.values.lookups import WHOLE, Key, key_written
from cluster.documents.views.parts import Reads
from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Principal

OUTDATED_MAX: Final = 4096
"""The maximum number of principals in `ResultsByKey.outdated`."""
LOOKUP_BYTES: Final = 400
"""The approximate memory of one key in the index."""

Asked = tuple[Policy, Principal]


class ResultsByField(dict[Asked, tuple[bool | None, Reads]]):
    """Each result with the fields that it has read, grouped by those fields."""

    __slots__ = ("_groups",)

    index_bytes = 0

    def __init__(self) -> None:
        self._groups: dict[Reads, set[Asked]] = NO_ENTRIES

    def put(self, asked: Asked, is_allowed: bool | None, reads: Reads) -> None:
        """Cache a new result."""
        self[asked] = (is_allowed, reads)
        if reads in self._groups:
            self._groups[reads].add(asked)
        else:
            self._groups = self._groups or {}
            self._groups[reads] = {asked}

    def invalidate(self, changes: Changes, fields: Reads) -> None:
        """Drop the results that depend on the written fields."""
        for reads in list(self._groups):
            if not reads.isdisjoint(fields):
                for asked in self._groups.pop(reads):
                    del self[asked]

    def discard(self, asked: Asked) -> None:
        """Drop a result if it is cached."""
        if asked in self:
            self._groups[self.pop(asked)[1]].remove(asked)

    def clear(self) -> None:
        super().clear()
        self._groups = NO_ENTRIES


class ResultsByKey(dict[Asked, tuple[bool | None, list[tuple[str, Key]]]]):
    """Each result with the keys that it has read in each field, indexed by those keys.

    Invariant: while `outdated` is the same object, it names every principal that has lost a result, or whose result could not
    be cached. The decisions for all other principals are unchanged.
    """

    __slots__ = ("_readers", "outdated")

    def __init__(self) -> None:
        self._readers: dict[str, dict[Key, dict[Asked, None]]] = {}
        self.outdated: dict[Principal, None] = {}

    @property
    def index_bytes(self) -> int:
        """The approximate memory of the index."""
        return LOOKUP_BYTES * sum(map(len, self._readers.values()))

    def put(self, asked: Asked, is_allowed: bool | None, reads: list[tuple[str, Key]]) -> None:
        """Cache a new result."""
        self[asked] = (is_allowed, reads)
        for field, key in reads:
            self._readers.setdefault(field, {}).setdefault(key, {})[asked] = None

    def invalidate(self, changes: Changes, fields: Reads) -> None:
        """Drop the results that depend on the written keys."""
        for write in changes.operations:
            readers = self._readers.get(str(write[1][0]))
            if readers:
                written = key_written(write)
                keys = list(readers) if written is WHOLE else (written, WHOLE)
                for key in keys:
                    for asked in list(readers.get(key, ())):
                        self.discard(asked)

    def discard(self, asked: Asked) -> None:
        """Drop a result if it is cached, and report its principal as outdated."""
        if len(self.outdated) >= OUTDATED_MAX:
            self.outdated = {}
        self.outdated[asked[1]] = None
        _, reads = self.pop(asked, (False, []))
        for field, key in reads:
            readers = self._readers[field]
            del readers[key][asked]
            if not readers[key]:
                del readers[key]

    def clear(self) -> None:
        super().clear()
        self._readers = {}
        self.outdated = {}
