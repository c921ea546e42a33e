"""A document whose messages can be of any size."""

from cluster import Command, Document, anyone, field, on


class Crate(Document, version=1):
    """The total length of the texts that it was sent."""

    gate = anyone

    size: int = field.public(0)

    @on.message
    def put(self, ctx: Command, text: str) -> None:
        self.size += len(text)
