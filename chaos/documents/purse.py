"""The simulator's own document that sends coins to others of its kind."""

from datetime import timedelta

from cluster import Command, Document, Maybe, Refused, anyone, field, on

HEIR = "heir"


class Odd(Refused):
    """A purse takes only an even number of coins."""


class Purse(Document, version=1):
    """Coins. Those that were paid and did not arrive come back. A purse that is deleted leaves its coins to another one."""

    gate = anyone

    coins: int = field.public(1_000)
    away: dict[str, int] = field.public()

    @on.message
    def pay(self, ctx: Command, keys: list[str], coins: int, within_ms: int = 0, creates: bool = False) -> None:
        for key in keys:
            self.coins -= coins
            item = ctx.send(
                Purse.receive,
                key,
                coins,
                then=self.paid,
                within=timedelta(milliseconds=within_ms) if within_ms else None,
                on_missing="create" if creates else "refuse",
            )
            self.away[item] = coins

    @on.message
    def change_mind(self, ctx: Command) -> int:
        return sum(ctx.cancel(item) for item in list(self.away)[-2:])

    @on.message
    def receive(self, ctx: Command, coins: int) -> int:
        self.coins += coins
        if coins % 2:
            raise Odd
        return coins

    @on.answer
    def paid(self, ctx: Command, taken: Maybe[int]) -> None:
        self.coins += self.away.pop(ctx.cause) - taken.get(0)

    @on.delete
    def close(self, ctx: Command) -> bool:
        ctx.send(Purse.receive, HEIR, self.coins, on_missing="create")
        return True
