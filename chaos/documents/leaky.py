"""The document that the simulator lets diverge: what `seen` holds is what the handler saw, and one node may see something
else.
"""

from datetime import timedelta

from cluster import Command, Document, anyone, field, on


class Leaky(Document, version=1):
    """The numbers that it was sent, and what the handler saw with each of them."""

    gate = anyone

    numbers: list[int] = field.public()
    seen: str = field.private("")
    sights: list[str] = field.public()
    reminded: list[int] = field.public()

    @on.message
    def note(self, ctx: Command, number: int, seen: str) -> list[str]:
        self.numbers.append(number)
        self.seen = seen
        self.sights.append(seen)
        if number % 3 == 0:
            ctx.after(timedelta(milliseconds=40), self.remind, number)
        return list(self.sights)

    @on.alarm
    def remind(self, ctx: Command, number: int) -> None:
        """Becomes due while the document is compared, repaired or frozen."""
        self.reminded.append(number)
