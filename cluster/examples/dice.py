"""A dice table that uses events. A public roll is sent to all viewers, and a hidden one only to its roller. Only sixes are
stored.
"""

from moot import Command, Document, Event, Principal, anyone, field, on, read

SIDES = 6


class Rolled(Event):
    """An event that reports one roll of a die."""

    by: Principal
    face: int


class Dice(Document, version=1):
    """A dice table that is open to all users, and counts each user's sixes."""

    gate = anyone

    sixes: dict[Principal, int] = field.public()

    @read.policy
    def is_theirs(self, rolled: Rolled, who: Principal) -> bool:
        return rolled.by == who

    @on.message
    def roll(self, ctx: Command) -> None:
        """Roll publicly."""
        rolled = Rolled(ctx.sender, ctx.random.integer(1, SIDES))
        ctx.emit(rolled)
        if rolled.face == SIDES:
            self.sixes[ctx.sender] = self.sixes.get(ctx.sender, 0) + 1

    @on.message
    def roll_hidden(self, ctx: Command) -> None:
        """Roll privately. The result is not counted."""
        ctx.emit(Rolled(ctx.sender, ctx.random.integer(1, SIDES)), to=self.is_theirs)
