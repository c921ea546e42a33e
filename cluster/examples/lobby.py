"""A lobby with a limited number of seats. A viewer takes a seat when it connects, and frees the seat when it disconnects."""

from moot import Command, Document, Principal, Record, Refused, Table, anyone, field, on, read


class Full(Refused):
    """All seats are taken."""


class Seat(Record):
    """A lobby seat that one connection occupies. A user with two open windows occupies two seats."""

    connection: str
    who: Principal


class Lobby(Document, version=1):
    """A lobby that seats its viewers. Seats are durable state, so they survive a failover, and are freed on disconnect."""

    gate = anyone

    size: int = field.public()
    seats: Table[Seat] = field.public(key="connection")

    @on.construct
    def open(self, ctx: Command, size: int = 2) -> None:
        self.size = size

    @on.connect
    def arrive(self, ctx: Command) -> None:
        """Seat a new viewer. A refusal here rejects the watch."""
        if len(self.seats) >= self.size:
            raise Full()
        self.seats.put(Seat(ctx.cause, ctx.sender))

    @on.disconnect
    def leave(self, ctx: Command) -> None:
        """Free the seat of a viewer that has left, lost its connection, or lost its node."""
        self.seats.discard(ctx.cause)

    @on.message
    def resize(self, ctx: Command, size: int) -> None:
        """Change the number of seats. Viewers that are already seated keep their seats."""
        self.size = size

    @read.view
    def free(self) -> int:
        return max(self.size - len(self.seats), 0)
