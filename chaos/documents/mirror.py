"""Documents with links. Mirrors link to each other: in chains, diamonds and rings. Echoes link to a mirror."""

from cluster import Aggregate, Command, Document, Record, anyone, field, link, links, measure, on, read


class Shown(Record):
    """peak: the largest number that came this way."""

    number: int
    peak: int


class Mirror(Document, version=1):
    """A number, and what it sees in other mirrors. One that spins shows more than it sees: a ring of those never settles."""

    gate = anyone

    number: int = field.public(0)
    keys: list[str] = field.public()
    spins: bool = field.public(False)

    @read.export
    def shown(self) -> Shown:
        peaks = [one.value.peak for one in self.others.values() if one.value is not None]
        return Shown(self.number, max([self.number, *peaks]) + (1 if self.spins else 0))

    others = links(shown, keys=lambda self: self.keys)
    first = link(shown, key=lambda self: self.keys[0] if self.keys else None)

    @read.view
    def seen(self) -> int | None:
        """The number of the first mirror."""
        return None if self.first.value is None else self.first.value.number

    @on.message
    def put(self, ctx: Command, number: int) -> None:
        self.number = number

    @on.message
    def look(self, ctx: Command, keys: list[str], spins: bool = False) -> None:
        self.keys = keys
        self.spins = spins

    @on.delete
    def close(self, ctx: Command) -> bool:
        return True


class Mirrors(Aggregate, source=Mirror.shown):
    gate = anyone
    peaks = measure.sum("peak")


class Echo(Document, version=1):
    """It is told what one mirror shows, also while nobody uses it."""

    gate = anyone

    near: str = field.public("")
    heard: int | None = field.public(None)
    mirror = link(Mirror.shown, key=lambda self: self.near)

    @on.message
    def listen(self, ctx: Command, near: str) -> None:
        self.near = near
        self.hear(ctx)

    @on.link(mirror)
    def hear(self, ctx: Command) -> None:
        self.heard = None if self.mirror.value is None else self.mirror.value.number
