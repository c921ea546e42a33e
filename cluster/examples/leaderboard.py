"""A game of five dice, and a leaderboard that aggregates all games.

Deploy it as the space `games`. `moot space aggregate games Leaderboard` shows the ranking.
"""

from moot import Aggregate, Command, Document, Principal, Record, Refused, anyone, field, measure, on, read

DICE = 5


class Over(Refused):
    """All dice have been thrown."""


class Result(Record):
    """The exported score of a finished game."""

    player: Principal
    points: int


class Game(Document, space="games"):
    """A single-player dice game that any user may watch."""

    gate = anyone

    player: Principal = field.public()
    thrown: list[int] = field.public()

    @on.construct
    def begin(self, ctx: Command) -> None:
        self.player = ctx.sender

    @read.policy
    def is_player(self, who: Principal) -> bool:
        return who == self.player

    @on.message(allow=is_player)
    def throw(self, ctx: Command) -> int:
        if len(self.thrown) == DICE:
            raise Over()
        self.thrown.append(ctx.random.randint(1, 6))
        return self.thrown[-1]

    @read.export
    def result(self) -> Result | None:
        """Export the result once the game is over."""
        return Result(self.player, sum(self.thrown)) if len(self.thrown) == DICE else None


class Leaderboard(Aggregate, source=Game.result):
    """An aggregate of all finished games: their count, the top ten scores, and the games per player."""

    gate = anyone

    games = measure.count()
    best = measure.top(10, by="points")
    played = measure.group("player")
