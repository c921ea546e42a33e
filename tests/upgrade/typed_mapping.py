"""The typed gRPC mapping of classes with every type and method. Releases record it, so its inputs never change."""

from cluster.documents.deploy.bundle import from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.router.grpc.typed.api import Api, service_of
from cluster.router.grpc.typed.files import proto_text

SPACES = ("counter", "my-shop", "my_shop", "shop-2", "b2b", "grpc", "a--b_")
SOURCE = """
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Literal
from uuid import UUID
from moot import Blob, Command, Document, Event, OrderedSet, Presence, Principal, Record, Refused, Table, Tally, Text
from moot import anyone, field, latest, on, read

class Suit(Enum):
    HEARTS = "hearts"
class Builder(Record):
    name: str
    secret: int = field.private(0)
class Order(Record):
    pin: int = field.private(0)
class Cursor(Record):
    at: int
class Sold(Event):
    cents: int
class TooDear(Refused):
    def __init__(self, cents: int, hint):
        super().__init__(cents, hint)

class Shop(Document):
    gate = anyone
    likes: Tally = field.public(add=anyone)
    body: Text = field.public("")
    builders: Table[Builder] = field.public(key="name")
    recent: Table[Builder] = field.public(window=latest(2))
    cursors: Presence[Cursor] = field.public()
    @read.view
    def double(self, *, of: int = 1) -> int:
        return 2 * of
    @on.message
    def scalars(self, ctx: Command, a: int, b: float, c: bool, d: bytes, e: str, f: datetime, g: timedelta) -> int | None:
        return a
    @on.message
    def strings(self, ctx: Command, a: Decimal, b: UUID, c: date, d: Principal) -> None: ...
    @on.message
    def choices(self, ctx: Command, a: Suit, b: Literal[1, 2], c: Literal[True], d: Literal[1, "a"]) -> None: ...
    @on.message
    def lists(self, ctx: Command, a: list[list[int | None]], b: OrderedSet[str], c: tuple[int, ...]) -> None: ...
    @on.message
    def add_item(self, ctx: Command, a: dict[int, Order], b: tuple[int, str], c: Blob) -> None: ...
    @on.message
    def delete(self, ctx: Command, key: str, größe: int, rawHTTPBody2: str) -> None: ...
"""
LOCKERS = """
from datetime import timedelta
from moot import Aggregate, Blob, Command, Document, Identity, Maybe, Presence, Record, anyone, field, measure, on, read

class Door(Record):
    number: int
    pin: str = field.private("")
class Visitor(Record):
    name: str
class Summary(Record):
    city: str
    opened: int
    note: str

class Locker(Document):
    gate = anyone
    city: str = field.public("")
    opened: int = field.public(0)
    last: Door | None = field.public(None)
    email: str = field.public("")
    photo: Blob | None = field.public(None)
    visitors: Presence[Visitor] = field.public()
    @on.construct
    def install(self, ctx: Command, city: str = "", opened: int = 0) -> None:
        self.city = city
        self.opened = opened
    @on.identify
    def identify(self, ctx: Command, user: Identity) -> None:
        self.email = user.email or ""
    @on.message
    def open(self, ctx: Command, number: int) -> None:
        ctx.ask(ctx.sender, Door(number, "1234"), then=self.door_answered, within=timedelta(hours=1))
    @on.answer
    def door_answered(self, ctx: Command, is_open: Maybe[bool]) -> int:
        self.opened += int(is_open.get(False))
        return self.opened
    @on.message
    def upload(self, ctx: Command, photo: Blob) -> None:
        self.photo = photo
    @read.export
    def summary(self) -> Summary:
        return Summary(self.city, self.opened, "a locker in " + self.city)

class Network(Aggregate, source=Locker.summary):
    gate = anyone
    openings = measure.sum("opened")
    busiest = measure.top(1, by="opened")
    by_city = measure.group("city")
    by_use = measure.index("city", "opened")
    search = measure.index("city", words="note")
"""


def mapping(*, with_lockers=True):
    """One line for each name, option, method and field. A later release may have more lines."""
    yield from (f"space {space}: {service_of(space)}" for space in SPACES)
    yield from _declarations(SOURCE, "my-shop")
    if with_lockers:
        yield from (f"lockers {line}" for line in _declarations(LOCKERS, "lockers"))


def _declarations(source, space):
    schema, scope = BundleLoader().load(from_source(source).encode()).schema(), "file"
    for line in map(str.strip, proto_text(Api(schema, space)).splitlines()):
        if line.startswith(("message ", "service ")):
            scope = line.split()[1]
        elif line.endswith(";") and not line.startswith("//"):
            yield f"{scope}: {line}"
