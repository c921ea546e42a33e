"""`Ledger`: what one worker process remembers about the asks that it is working on.

An entry exists as long as an attempt, a delivery, an `undo` or an abandoned thread uses it.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

from cluster.workers.functions import Ask


@dataclass(slots=True)
class Entry:
    """One ask.

    users: the steps that use the entry. deliveries: the results that are being delivered; while there is one, the function does
    not run again. closed: whether this process has closed the ask. consumed: the answer with which it did so, if any.
    """

    ask: Ask
    users: int = 0
    deliveries: int = 0
    closed: bool = False
    consumed: bytes | None = None


class Ledger:
    """entries: by the id of the ask. abandoned: how many threads still run after their timeout, by function name."""

    def __init__(self) -> None:
        self.entries: dict[str, Entry] = {}
        self.abandoned: Counter[str] = Counter()

    def acquire(self, ask: Ask) -> Entry:
        """Use the entry of an ask, which is created if there is none."""
        entry = self.entries.setdefault(ask.id, Entry(ask))
        entry.users += 1
        return entry

    def release(self, ask: Ask) -> None:
        """Undo one `acquire`."""
        entry = self.entries[ask.id]
        entry.users -= 1
        if not entry.users:
            del self.entries[ask.id]
