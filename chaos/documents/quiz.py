"""The simulator's document that admits guests. The phase also deploys it without the option."""

from cluster import Command, Document, Principal, anyone, field, on


class Quiz(Document, guests=True):
    gate = anyone

    points: dict[Principal, int] = field.public()

    @on.message
    def score(self, ctx: Command) -> None:
        self.points[ctx.sender] = self.points.get(ctx.sender, 0) + 1

    @on.adopt
    def carry_over(self, ctx: Command, guest: Principal) -> None:
        self.points[ctx.sender] = self.points.get(ctx.sender, 0) + self.points.pop(guest, 0)
