"""The document type of the `rows` workload."""

from cluster import Command, Document, Record, Table, anyone, field, on


class Row(Record):
    """A numbered value."""

    id: int
    value: int = 0


class Sheet(Document, on_missing="create"):
    """A large table in which each edit changes one row."""

    gate = anyone

    rows: Table[Row] = field.public(key="id")

    @on.message
    def fill(self, ctx: Command, start: int, stop: int) -> None:
        for number in range(start, stop):
            self.rows.put(Row(number))

    @on.message
    def edit(self, ctx: Command, row: int) -> None:
        self.rows[row].value += 1
