"""The simulator's own document that costs something. All messages of a kind cost the same, those that fail too."""

from datetime import timedelta

from cluster import Command, Document, Refused, anyone, field, on


class Void(Refused):
    """Nothing was sold."""


class Till(Document, version=1):
    """Counts what was sold."""

    gate = anyone

    sold: int = field.public(0)
    ordered: bool = field.public(False)

    @on.message
    def ring(self, ctx: Command) -> None:
        self.sold += 1

    @on.message
    def void(self, ctx: Command) -> None:
        self.sold += 1
        raise Void

    @on.message
    def drop(self, ctx: Command) -> None:
        self.sold += 1
        raise ValueError("meant")

    @on.message
    def count(self, ctx: Command) -> None:
        """It always reaches its budget, of calls inside of calls. That of steps would take the simulator too long."""
        self.sold += 1
        self.again()

    @on.message
    def order(self, ctx: Command) -> None:
        self.ordered = True
        ctx.after(timedelta(milliseconds=500), self.deliver, id="order")

    @on.alarm
    def deliver(self, ctx: Command) -> None:
        self.ordered = False

    def again(self) -> None:
        self.again()
