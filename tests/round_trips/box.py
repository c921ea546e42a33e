"""The document on which round trips are counted."""

from moot import Aggregate, Blob, Command, Document, Record, anyone, field, measure, on, read


class Total(Record):
    count: int


class Box(Document, on_missing="create"):
    gate = anyone

    count: int = field.public(0)
    text: str = field.private("")
    file: Blob | None = field.public(None)

    @on.message
    def add(self, ctx: Command, text: str = "") -> int:
        self.count += 1
        self.text = text
        return self.count

    @on.message
    def attach(self, ctx: Command, file: Blob) -> None:
        self.file = file

    @read.export
    def total(self) -> Total:
        return Total(self.count)


class Boxes(Aggregate, source=Box.total):
    gate = anyone

    added = measure.sum("count")
