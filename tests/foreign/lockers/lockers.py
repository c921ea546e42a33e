"""A bank of parcel lockers, whose device opens its doors. Couriers identify themselves, and search for banks by street.

docs/grpc.md shows the device and a search with stock gRPC stubs.
"""

from datetime import timedelta

from moot import (
    Aggregate,
    Blob,
    Command,
    Document,
    Identity,
    Maybe,
    Principal,
    Record,
    Refused,
    anyone,
    field,
    measure,
    on,
    read,
)

DEVICE = Principal("door", "devices")


class OpenDoor(Record):
    """The request that asks a bank's device to open a door."""

    door: int


class Site(Record):
    """The exported summary of a bank."""

    street: str
    openings: int


class NotACourier(Refused):
    """The email address does not belong to the courier company."""


class Bank(Document, space="lockers"):
    """A bank of lockers, which only couriers may use."""

    couriers: list[Principal] = field.private()
    email: str = field.public("")  # of the courier who arrived last
    street: str = field.public("")
    doors: list[int] = field.public()  # in the order in which they have opened
    photo: Blob | None = field.public(None)

    @read.gate
    def admits(self, who: Principal) -> bool:
        return who in self.couriers

    @on.construct
    def install(self, ctx: Command, street: str) -> None:
        self.street = street
        self.couriers.append(ctx.sender)

    @on.identify
    def identified(self, ctx: Command, user: Identity) -> None:
        if not user.email.endswith("@example.org"):
            raise NotACourier()
        self.email = user.email
        if ctx.sender not in self.couriers:
            self.couriers.append(ctx.sender)

    @on.message
    def unlock(self, ctx: Command, door: int) -> None:
        ctx.ask(DEVICE, OpenDoor(door), then=self.opened, within=timedelta(minutes=10))

    @on.answer
    def opened(self, ctx: Command, door: Maybe[int]) -> None:
        if door.value is not None:
            self.doors.append(door.value)

    @on.message
    def attach(self, ctx: Command, photo: Blob) -> None:
        self.photo = photo

    @read.export
    def site(self) -> Site:
        return Site(self.street, len(self.doors))


class Fleet(Aggregate, source=Bank.site):
    """An aggregate that finds banks by the words of their street."""

    gate = anyone

    streets = measure.index("street", words="street")
