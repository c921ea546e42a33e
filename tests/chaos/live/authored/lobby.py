"""A document with a bug that shows only when a node dies, and the same without it."""

from cluster import Command, Document, Principal, anyone, field, on


class Lobby(Document):
    """Knows who looks on: by person, which is wrong, and by connection."""

    gate = anyone

    people: dict[Principal, bool] = field.public({})
    connections: dict[str, Principal] = field.public({})

    @on.connect
    def come(self, ctx: Command) -> None:
        self.people[ctx.sender] = True
        self.connections[ctx.cause] = ctx.sender

    @on.disconnect
    def go(self, ctx: Command) -> None:
        self.people.pop(ctx.sender, None)
        self.connections.pop(ctx.cause, None)

    @on.message
    def wave(self, ctx: Command) -> None:
        """Do nothing."""
