"""A trip booking as a saga: charge the traveller, reserve a train seat, and refund if the train is full or the traveller
cancels.

Deploy each class as its own space: `trip.py:Trip` as `trips`, and `trip.py:Train` as `trains`. A worker that is signed in as
`payments@acme` answers the payment requests.
"""

from datetime import timedelta

from moot import Cancelled, Command, Document, Maybe, Principal, Record, Refused, anyone, field, on, read

PAYMENTS = Principal("payments", "acme")
MINUTE = timedelta(minutes=1)


class Charge(Record):
    """A payment request. The answer is the receipt, or an empty string if the card was declined."""

    cents: int
    attempt: int


class Refund(Record):
    """A request to refund the payment with this receipt."""

    receipt: str


class Full(Refused):
    """All seats are taken."""


@read.policy
def is_trip(self: Document, who: Principal) -> bool:
    return who.authority == "moot" and who.agent.startswith("document:trips/")


class Train(Document, space="trains"):
    """The seat reservations of one train. Its key is the train's name."""

    gate = anyone

    seats: int = field.public()
    travellers: list[Principal] = field.private()

    @on.construct
    def open(self, ctx: Command, seats: int) -> None:
        self.seats = seats

    @on.message(allow=is_trip)
    def take(self, ctx: Command, traveller: Principal) -> int:
        if len(self.travellers) == self.seats:
            raise Full()
        self.travellers.append(traveller)
        return len(self.travellers)


class Trip(Document, space="trips"):
    """One traveller's booking, which they may cancel between the payment and the reservation."""

    gate = anyone

    status: str = field.public("new")
    attempts: int = field.public(0)
    traveller: Principal = field.private()
    booking: str = field.private("")

    @on.construct
    def book(self, ctx: Command, train: str, cents: int) -> None:
        self.traveller = ctx.sender
        self.booking = ctx.start(self.travel, train, cents)

    @on.message
    def call_off(self, ctx: Command) -> bool:
        return ctx.sender == self.traveller and self.status == "paid" and ctx.cancel(self.booking) > 0

    async def travel(self, ctx: Command, train: str, cents: int) -> None:
        receipt = await self.pay(ctx, cents)
        if not receipt:
            self.status = "not paid"
            return
        try:
            self.status = "paid"
            await ctx.sleep(timedelta(days=1))
            seat: Maybe[int] = await ctx.send(Train.take, train, self.traveller)
            if not seat.present:
                raise LookupError("no seat")
            self.status = f"seat {seat.value}"
        except (LookupError, Cancelled):
            self.status = "refunding"
            while not (await ctx.ask(PAYMENTS, Refund(receipt), bool, within=10 * MINUTE)).present:
                pass
            self.status = "refunded"

    async def pay(self, ctx: Command, cents: int) -> str:
        """Charge the traveller and return the receipt. Unanswered attempts are retried with exponential backoff."""
        pause = MINUTE
        while self.attempts < 4:
            self.attempts += 1
            receipt = await ctx.ask(PAYMENTS, Charge(cents, self.attempts), str, within=MINUTE)
            if receipt.present:
                return receipt.get("")
            await ctx.sleep(pause)
            pause *= 2
        return ""
