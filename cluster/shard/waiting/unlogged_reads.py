"""A node's record of the reads of expiring documents that it has answered, but that their logs may not reflect.

Invariant: a document stays listed until a leader has responded to a report of its latest read. The record belongs to the node,
so it outlasts a change of leader, a split and the removal of a replica. `cluster.node.core.retention.read_reports` sends it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from cluster.ids import Name


class UnloggedReads:
    """The expiring documents whose idle period must still restart. A document has one entry, however often it is read.

    read_ms: when each document was last read, in its shard's time.
    unsent: those of them that await their report, oldest first.
    wake: called when `unsent` gains a document.
    """

    def __init__(self) -> None:
        self.read_ms: dict[Name, int] = {}
        self.unsent: deque[Name] = deque()
        self.wake: Callable[[], None] = lambda: None

    def add(self, name: Name, time_ms: int) -> None:
        """Record a read."""
        if name not in self.read_ms:
            self.unsent.append(name)
            self.wake()
        self.read_ms[name] = time_ms

    def settle(self, name: Name, reported_ms: int) -> None:
        """Forget a document whose report has been answered, unless it has been read again since."""
        if self.read_ms[name] > reported_ms:
            self.unsent.append(name)
        else:
            del self.read_ms[name]
