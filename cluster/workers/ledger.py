"""`Ledger`: a worker process's in-memory record of the asks in progress.

An entry exists as long as an attempt, a delivery, an `undo` or an abandoned thread uses it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from cluster.workers.functions import Ask


@dataclass(slots=True)
class Entry:
    """The state of one ask that a worker process is handling.

    users: the reference count.
    running: whether an attempt is in progress. Another dispatch of the ask, as after a change of leader, then joins it.
    deliveries: the number of results being delivered. While this number is nonzero, the worker function is not run again.
    closed: whether this process has closed the ask.
    consumed: the answer with which this process closed the ask, if any.
    """

    ask: Ask
    users: int = 0
    running: bool = False
    deliveries: int = 0
    closed: bool = False
    consumed: bytes | None = None

    @contextmanager
    def call(self) -> Iterator[None]:
        """Mark the ask as running within the block. Its caller must then release the ask's newest lease."""
        self.running = True
        try:
            yield
        finally:
            self.running = False


class Ledger:
    """A reference-counted table of the asks that one worker process is handling.

    entries: the entries, by ask id.
    abandoned: the number of threads that are still running after their timeout, by function name.
    """

    def __init__(self) -> None:
        self.entries: dict[str, Entry] = {}
        self.abandoned: Counter[str] = Counter()

    def acquire(self, ask: Ask) -> Entry:
        """Take a reference to an ask's entry, creating it if necessary."""
        entry = self.entries.setdefault(ask.id, Entry(ask))
        entry.users += 1
        return entry

    def release(self, ask: Ask) -> None:
        """Release a reference, and remove the entry if it was the last."""
        entry = self.entries[ask.id]
        entry.users -= 1
        if not entry.users:
            del self.entries[ask.id]
