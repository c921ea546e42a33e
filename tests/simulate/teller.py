"""A document that keeps a secret, and tells something of it on the channel that its keeper chooses."""

from datetime import timedelta

from moot import (
    Aggregate,
    Blob,
    Command,
    Document,
    Event,
    Maybe,
    Presence,
    Principal,
    Record,
    Refused,
    anyone,
    field,
    measure,
    on,
    read,
)


class Told(Event):
    length: int


class Length(Record):
    length: int


class No(Refused):
    """Refused."""


class Teller(Document):
    gate = anyone

    secret: str = field.private("")
    channel: str = field.private("")
    shown: dict[str, int] = field.public()
    picture: Blob | None = field.public(None)
    cursors: Presence[Length] = field.public()

    def length(self, channel: str) -> int:
        return len(self.secret) if channel == self.channel else 0

    @on.message
    def keep(self, ctx: Command, secret: str, channel: str) -> None:
        self.secret, self.channel = secret, channel
        self.shown["length"] = self.length("field")
        self.picture = Blob(b"x" * self.length("file"), "image/png")
        ctx.emit(Told(self.length("event")))
        ctx.ask(Principal.parse("bob@acme"), self.length("ask"), then=self.answered, within=timedelta(days=1))

    @on.answer
    def answered(self, ctx: Command, value: Maybe[int]) -> None:
        pass

    @on.message
    def tell(self, ctx: Command) -> int:
        return self.length("answer")

    @on.message
    def refuse(self, ctx: Command) -> None:
        raise No(self.length("refusal"))

    @read.http("/")
    def page(self) -> int:
        return self.length("http")

    @read.export
    def exported(self) -> Length:
        return Length(self.length("export"))


class Lengths(Aggregate, source=Teller.exported):
    gate = anyone

    total = measure.sum("length")
    listed = measure.index("length")
