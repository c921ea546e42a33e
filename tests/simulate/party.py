"""A document that admits guests."""

from moot import Aggregate, Command, Document, Principal, Tally, anyone, field, measure, on, read


class Party(Document, guests=True, on_missing="create"):
    gate = anyone
    listing = anyone

    points: dict[Principal, int] = field.private()
    cheers: Tally = field.public(add=anyone)

    @on.message
    def score(self, ctx: Command) -> int:
        self.points[ctx.sender] = self.points.get(ctx.sender, 0) + 1
        return self.points[ctx.sender]

    @on.adopt
    def carry_over(self, ctx: Command, guest: Principal) -> None:
        self.points[ctx.sender] = self.points.get(ctx.sender, 0) + self.points.pop(guest, 0)

    @read.view
    def mine(self, who: Principal) -> int:
        return self.points.get(who, 0)

    @read.export
    def size(self) -> int:
        return len(self.points)


class Parties(Aggregate, source=Party.size):
    gate = anyone

    parties = measure.count()
