"""The document type under test. A read reveals the order of all earlier writes, and any that were lost or repeated."""

from cluster import Command, Document, anyone, field, on

SLOW_EVERY = 16
SLOW_ROUNDS = 300_000
"""Some appends take long enough to be paused."""
UNFINISHED = -1
"""No client appends this, so a read that sees a paused command fails the check."""


class AppendList(Document, version=1, on_missing="create"):
    """An append-only list of numbers. It is created on first use, so a lost document reads as an empty list."""

    gate = anyone

    elements: list[int] = field.public()

    @on.message
    def append(self, ctx: Command, element: int) -> None:
        self.elements.append(UNFINISHED)
        for _ in range(SLOW_ROUNDS if element % SLOW_EVERY == 0 else 0):
            pass
        self.elements[-1] = element
