"""A document that keeps a secret and exposes it in one place. The secret is either sent or dealt at random."""

from datetime import timedelta

from moot import (
    Aggregate,
    Command,
    Document,
    Event,
    Maybe,
    Presence,
    Principal,
    Record,
    Refused,
    Table,
    anyone,
    field,
    measure,
    on,
    read,
)

ANN, BOB = Principal.parse("ann@acme"), Principal.parse("bob@acme")


class Note(Record):
    value: int = 0


class Whisper(Event):
    value: int


class Summary(Record):
    counted: int
    fed: int


class Entry(Record):
    value: int
    reader: Principal


class Vault(Document, on_missing="create"):
    listing = anyone

    secret: int = field.private(0)
    place: str = field.private("")
    shown: int = field.public(0)
    notes: Table[Note] = field.public()
    cursors: Presence[Note] = field.public()

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who == ANN or self.place != "locked"

    @read.policy
    def is_ann(self, who: Principal) -> bool:
        return who == ANN

    def at(self, place: str) -> int:
        return self.secret if place == self.place else 0

    @on.message
    def deal(self, ctx: Command, place: str) -> None:
        self.keep(ctx, ctx.random.below(10**9), place)

    @on.message
    def keep(self, ctx: Command, secret: int, place: str) -> None:
        self.secret, self.place = secret, place
        self.shown = self.at("field") + self.at("locked")
        self.notes.put(Note(self.at("row")))
        if place != "locked":
            ctx.ask(BOB, self.at("ask"), then=self.answered, within=timedelta(days=1))
        if place == "other document":
            ctx.send(Vault.keep, "other", secret, "field")
        if place == "key":
            ctx.send(Vault.keep, f"key-{secret}", 0, "locked")

    @on.message
    def forget(self, ctx: Command) -> None:
        self.secret = 0

    @on.message
    def whisper(self, ctx: Command, secret: int) -> None:
        ctx.emit(Whisper(secret), to=self.is_ann)

    @on.message
    def guess(self, ctx: Command, secret: int, ending: str) -> bool:
        if ending == "refusal":
            raise Refused("wrong")
        if ending == "failure":
            raise ValueError("a bug")
        return secret == self.secret

    @on.answer
    def answered(self, ctx: Command, value: Maybe[int]) -> None:
        pass

    @read.view
    def computed(self) -> int:
        return self.at("view")

    @read.http("/page")
    def page(self) -> int:
        return self.at("GET handler")

    @read.http("/refusal")
    def refusal(self) -> int:
        raise Refused(f"not {self.at('refusal')}")

    @read.export
    def summary(self) -> Summary:
        return Summary(self.at("aggregate"), self.at("feed"))

    @read.export
    def entry(self) -> Entry | None:
        if self.place == "locked":
            return None
        return Entry(self.at("index") + self.at("personal index"), ANN if self.place == "index" else BOB)

    @read.export
    def everything(self) -> int:
        return self.secret


class Counts(Aggregate, source=Vault.summary):
    gate = anyone
    feed = anyone

    total = measure.sum("counted")


class Entries(Aggregate, source=Vault.entry):
    gate = anyone
    feed = anyone

    mine = measure.index("value", of="reader")
    public = measure.index("reader")


class Closed(Aggregate, source=Vault.everything):
    total = measure.sum()

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who == ANN
