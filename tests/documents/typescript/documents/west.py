"""What east.ts is in TypeScript, with the spaces changed round."""

from moot import Command, Document, Record, anyone, field, link, on, read


class Known(Record):
    total: int
    seen: int


class East(Document):
    """What is used of the document in TypeScript. It knows nothing, so checks fail if it runs in its place."""

    gate = anyone

    @on.message
    def hear(self, ctx: Command, amount: int) -> None:
        pass

    @read.export
    def known(self) -> Known:
        return Known(0, 0)


class West(Document, on_missing="create"):
    gate = anyone

    key: str = field.private()
    total: int = field.private(0)
    seen: int = field.private(0)
    other = link(East.known, key=lambda self: self.key)

    @on.construct
    def begin(self, ctx: Command) -> None:
        self.key = ctx.key

    @on.message
    def hear(self, ctx: Command, amount: int) -> None:
        self.total += amount

    @on.message
    def add(self, ctx: Command, amount: int) -> None:
        self.total += amount
        ctx.send(East.hear, self.key, amount, on_missing="create")

    @read.export
    def known(self) -> Known:
        return Known(self.total, self.seen)

    @on.link(other)
    def note(self, ctx: Command) -> None:
        self.seen = self.other.get(Known(self.seen, 0)).total
