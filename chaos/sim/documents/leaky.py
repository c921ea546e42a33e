"""The document that the simulator lets diverge: what `seen` holds is what the handler saw, and one node may see something
else.
"""

from datetime import timedelta

from cluster import Command, Document, anyone, field, on


class Leaky(Document, version=1):
    """Numbers that it was told, and what the last of them brought."""

    gate = anyone

    numbers: list[int] = field.public()
    seen: str = field.private("")
    reminded: list[int] = field.public()

    @on.message
    def note(self, ctx: Command, number: int, seen: str) -> int:
        self.numbers.append(number)
        self.seen = seen
        if number % 3 == 0:
            ctx.after(timedelta(milliseconds=40), self.remind, number)
        return len(self.numbers)

    @on.alarm
    def remind(self, ctx: Command, number: int) -> None:
        """Becomes due while the document is compared, repaired or frozen."""
        self.reminded.append(number)
