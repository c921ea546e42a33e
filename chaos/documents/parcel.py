"""The document type that `chaos.sim.transfers` exports, imports and restores."""

from datetime import timedelta

from moot import Command, Document, anyone, on


class Parcel(Document):
    """A private number, and an alarm that fires once."""

    gate = anyone
    number: int = 0
    rung: int = 0

    @on.message
    def pack(self, ctx: Command, number: int, after_ms: int) -> None:
        if not self.number:
            self.number = number
            ctx.after(timedelta(milliseconds=after_ms), self.ring)

    @on.message
    def spoil(self, ctx: Command) -> None:
        self.number = -abs(self.number)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.rung += 1
