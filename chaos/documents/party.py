"""The document type that `chaos.sim.endings` lets expire or delete itself."""

from datetime import timedelta

from moot import Aggregate, Command, Document, Record, anyone, field, measure, on, read


class Listed(Record):
    cheers: int


class Party(Document, delete_after=timedelta(seconds=10)):
    """A room with an index row and a distant alarm, but no connection handlers."""

    gate = anyone
    listing = anyone
    cheers: int = field.public(0)

    @on.construct
    def open(self, ctx: Command) -> None:
        ctx.after(timedelta(days=400), self.close)

    @on.alarm
    def close(self, ctx: Command) -> None:
        ctx.delete()

    @on.message
    def cheer(self, ctx: Command) -> None:
        self.cheers += 1

    @on.message
    def finish(self, ctx: Command, to: str) -> None:
        ctx.send(Party.cheer, to)
        ctx.delete()

    @read.export
    def listed(self) -> Listed:
        return Listed(self.cheers)


class Parties(Aggregate, source=Party.listed):
    gate = anyone

    ranked = measure.index("cheers")
