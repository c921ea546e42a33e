"""Clicks, whose page is for everybody and says nothing about who looks at it."""

from cluster import Command, Document, Tally, anyone, field, on


class Clicks(Document, on_missing="create", page="static/index.html"):
    """A number that everybody can raise."""

    gate = anyone

    count: int = field.public(0)
    visits: Tally = field.public(add=anyone)

    @on.message
    def click(self, ctx: Command) -> int:
        self.count += 1
        return self.count
