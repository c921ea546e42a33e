"""A parcel-locker network, in which a parcel gets both a reply and a message from its bank, in either order."""

from datetime import timedelta
from enum import Enum

from moot import Command, Document, Maybe, Principal, Record, Refused, Table, anyone, field, link, on, read

MAILER = Principal("mailer", "service")
KEPT_FOR = timedelta(days=7)


class Use(Enum):
    RESERVED = "reserved"
    STORED = "stored"
    RECALLED = "recalled"


class Status(Enum):
    ANNOUNCED = "announced"
    STORED = "stored"
    OVERDUE = "overdue"
    RETURNED = "returned"


class NotNow(Refused):
    """The compartment is not in the right state."""


class Compartment(Record):
    parcel: str
    use: Use


class Notice(Record):
    parcel: str


class Bank(Document, space="banks"):
    gate = anyone

    compartments: Table[Compartment] = field.public(key="parcel")

    @on.message
    def reserve(self, ctx: Command, parcel: str, inside: bool) -> None:
        self.compartments.put(Compartment(parcel, Use.RESERVED))
        if inside:
            self.drop_off(ctx, parcel)

    @on.message
    def drop_off(self, ctx: Command, parcel: str) -> None:
        self.holding(parcel, Use.RESERVED).use = Use.STORED
        ctx.send(Parcel.hear, parcel, Status.STORED)

    @on.message
    def recall(self, ctx: Command, parcel: str) -> None:
        self.holding(parcel, Use.STORED).use = Use.RECALLED

    @on.message
    def take_back(self, ctx: Command, parcel: str) -> None:
        self.holding(parcel, Use.RECALLED)
        del self.compartments[parcel]
        ctx.send(Parcel.hear, parcel, Status.RETURNED)

    def holding(self, parcel: str, use: Use) -> Compartment:
        if parcel not in self.compartments or self.compartments[parcel].use != use:
            raise NotNow()
        return self.compartments[parcel]

    @read.export
    def occupied(self) -> int:
        return len(self.compartments)


class Parcel(Document, space="parcels"):
    """A parcel that is `overdue` when it is created has been in its bank for too long, as after an import.

    Unless it is `guarded`, it takes the bank's news that it is stored at face value, even after it has been recalled.
    """

    gate = anyone

    bank: str = field.public("")
    status: Status = field.public(Status.ANNOUNCED)
    notified: bool = field.public(False)
    guarded: bool = field.private(True)
    occupied = link(Bank.occupied, key=lambda self: self.bank, stale_ok=True)

    @on.construct
    def announce(self, ctx: Command, bank: str, overdue: bool, guarded: bool) -> None:
        self.bank = bank
        self.guarded = guarded
        if overdue:
            ctx.send(Bank.reserve, bank, ctx.key, True, then=self.found)
        else:
            ctx.send(Bank.reserve, bank, ctx.key, False)

    @on.answer
    def found(self, ctx: Command, done: Maybe[None]) -> None:
        self.expire(ctx)

    @on.message
    def hear(self, ctx: Command, news: Status) -> None:
        if self.guarded and news == Status.STORED and self.status != Status.ANNOUNCED:
            return
        self.status = news
        if news == Status.STORED:
            ctx.after(KEPT_FOR, self.expire)
            ctx.ask(MAILER, Notice(ctx.key), then=self.mailed, within=timedelta(hours=6))

    @on.answer
    def mailed(self, ctx: Command, sent: Maybe[bool]) -> None:
        self.notified = sent.get(False)

    @on.alarm
    def expire(self, ctx: Command) -> None:
        if self.status in (Status.ANNOUNCED, Status.STORED):
            self.status = Status.OVERDUE
            ctx.send(Bank.recall, self.bank, ctx.key)
