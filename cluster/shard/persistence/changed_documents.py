"""Collects the documents that changed while a replica was behind, from the checkpoints of the snapshot that it receives.

Only their history is missing. A row that no received checkpoint includes belongs to an entry after the snapshot, which the
replica applies itself. The list is only in memory: without it, a peer visits every document instead.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import Final

from cluster.ids import LogIndex
from cluster.shard.storage.history import end_of_rows

COLLECTED_MAX: Final = 65_536
"""The longest list, which bounds its memory. If more documents have changed, the peer visits every document."""
REQUESTED_MAX: Final = 128
"""The number of documents in one request, for each of which the peer seeks."""


class ChangedDocuments:
    """The checkpoint names of the documents that may have changed after the entry `since`, in order."""

    __slots__ = ("_names", "_since")

    def __init__(self, since: LogIndex) -> None:
        self._since = since
        self._names: list[bytes] = []

    def add(self, name: bytes, applied_through: int | None) -> None:
        """Examine the next checkpoint. applied_through: its last entry, or None to include it in any case."""
        if self.covers(self._since) and (applied_through is None or applied_through > self._since):
            self._names.append(name)

    def covers(self, first: LogIndex) -> bool:
        """Whether the list has every document that changed after the entry `first`. A new replica needs no list."""
        return 0 < self._since <= first and len(self._names) <= COLLECTED_MAX

    def list_after(self, row_name: bytes) -> list[bytes]:
        """Return the next documents that can have history rows after this one."""
        start = bisect_right(self._names, row_name, key=end_of_rows)
        return self._names[start : start + REQUESTED_MAX]
