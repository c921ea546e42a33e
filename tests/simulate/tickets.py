"""The source of a document whose words and tag its owner can search, although no row shows them."""

TICKETS = """
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read

class Entry(Record):
    owner: Principal
    text: str
    tag: str = field.private()

class Ticket(Document):
    gate = anyone
    stored: Entry | None = field.private(None)

    @on.message
    def write(self, ctx: Command, owner: Principal, text: str = "", tag: str = "") -> None:
        self.stored = Entry(owner, text, tag)

    @read.export
    def entry(self) -> Entry | None:
        return self.stored

class Tickets(Aggregate, source=Ticket.entry):
    gate = anyone
    mine = measure.index(of="owner", words="text", tags="tag", disclose=True)
"""
