"""The simulator's own document that admits only its members, and shows them a window on the rows that are open."""

from cluster import Command, Document, Principal, Record, Table, field, latest, on, read


class Row(Record):
    number: int
    open: bool
    text: str


class Club(Document, version=1):
    @read.gate
    def admits(self, who: Principal) -> bool:
        return who.authority == "sim"

    @read.policy
    def may_see(self, row: Row, who: Principal) -> bool:
        return row.open

    rows: Table[Row] = field.visible(may_see, key="number", window=latest(3))

    @on.message
    def write(self, ctx: Command, number: int, open: bool, text: str) -> None:
        self.rows.put(Row(number, open, text))
