"""The simulator's document that asks a lot: it keeps what it asked beside what came of it."""

from datetime import timedelta

from cluster import Cancelled, Command, Document, Maybe, Principal, Refused, anyone, field, on

CASHIER = Principal("cashier", "sim")
LOCK = Principal("lock", "sim")
BROKEN = timedelta(seconds=2)
"""For this time after its question, a flow fails at the receipt. Its time limit ends sooner."""
WRAPPING = timedelta(seconds=1)


class SoldOut(Refused):
    """Each answer with a seventh number is refused."""


class Kiosk(Document, version=1):
    gate = anyone

    asked: dict[str, int] = field.public()
    ended: dict[str, str] = field.public()
    """By the id of the question: the receipt, or why there is none."""
    twice: list[str] = field.public()
    doors: dict[str, int] = field.public()
    """By the id of a question to the kiosk's device: how often it has concluded."""

    @on.message
    def sell(self, ctx: Command, count: int, within_ms: int) -> None:
        for _ in range(min(count, 3)):
            self.doors[ctx.ask(LOCK, len(self.doors), self.opened, timedelta(hours=1))] = 0
        for _ in range(count):
            number = len(self.asked)
            within = timedelta(milliseconds=within_ms)
            if number % 5 == 4:
                ctx.start(self.order, number, within)
            elif number % 5 == 2:
                ctx.start(self.order_wrapped, number, within)
            else:
                self.asked[ctx.ask(CASHIER, number, self.paid, within)] = number

    async def order(self, ctx: Command, number: int, within: timedelta) -> None:
        await ctx.first(self.pay(ctx, number, within), ctx.sleep(BROKEN / 2))

    async def pay(self, ctx: Command, number: int, within: timedelta) -> None:
        question = ctx.ask(CASHIER, number, str, within)
        id, mended = question.id, ctx.now + BROKEN
        self.asked[id] = number
        try:
            receipt = await question
        except Cancelled:
            self.end(id, "cancelled")
            return
        if receipt.present and ctx.now < mended:
            raise ValueError("meant")
        self.end(id, receipt.get(ctx.refused or "late"))

    async def order_wrapped(self, ctx: Command, number: int, within: timedelta) -> None:
        await ctx.first(self.pay_and_wrap(ctx, number, within), ctx.sleep(WRAPPING * 2))

    async def pay_and_wrap(self, ctx: Command, number: int, within: timedelta) -> None:
        """For odd numbers, the time limit ends while `ctx.all` holds the receipt."""
        question = ctx.ask(CASHIER, number, str, within)
        id = question.id
        self.asked[id] = number
        try:
            receipt, _ = await ctx.all(question, ctx.sleep(WRAPPING * (3 if number % 2 else 1)))
        except Cancelled:
            self.end(id, "cancelled")
            return
        self.end(id, receipt.get("unpaid"))

    @on.answer
    def paid(self, ctx: Command, receipt: Maybe[str]) -> None:
        if receipt.present and self.asked[ctx.cause] % 7 == 6:
            raise SoldOut()
        self.end(ctx.cause, receipt.get(ctx.refused or "late"))

    @on.answer
    def opened(self, ctx: Command, is_open: Maybe[bool]) -> None:
        self.doors[ctx.cause] += 1

    def end(self, ask: str, outcome: str) -> None:
        if ask in self.ended:
            self.twice.append(ask)
        self.ended[ask] = outcome
