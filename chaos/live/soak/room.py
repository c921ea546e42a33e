"""The short-lived document type of the soak test."""

from datetime import timedelta

from cluster import Aggregate, Blob, Command, Document, Record, anyone, field, measure, on, read


class Listed(Record):
    """A room's row in the aggregate."""

    cheers: int


class Room(Document, delete_after=timedelta(seconds=30)):
    """A room that holds a counter and a file, and expires when it is no longer used."""

    gate = anyone

    cheers: int = field.public(0)
    file: Blob | None = field.public(None)

    @on.message
    def cheer(self, ctx: Command) -> None:
        """Increment the counter."""
        self.cheers += 1

    @on.message
    def share(self, ctx: Command, file: Blob) -> None:
        """Replace the file."""
        self.file = file

    @read.export
    def listed(self) -> Listed:
        """Return the row for the aggregate."""
        return Listed(self.cheers)


class Rooms(Aggregate, source=Room.listed):
    """An index of the rooms that have not expired."""

    gate = anyone

    ranked = measure.index("cheers")
