"""The document type of `moot bench links`, which propagates the largest number that it has received."""

from cluster import Command, Document, anyone, field, link, on, read


class Relay(Document):
    """A document that links to its predecessor in a chain or ring of such documents.

    It exports the maximum of its own number and its predecessor's export, so the exports in a ring converge.
    """

    gate = anyone
    number: int = field.public(0)
    before: str = field.public("")

    @read.export
    def passed_on(self) -> int:
        return max(self.number, self.previous.get(0))

    previous = link(passed_on, key=lambda self: self.before)

    @read.view
    def shown(self) -> int:
        return self.passed_on()

    @read.view
    def heard(self) -> int | None:
        return self.previous.value

    @on.message
    def put(self, ctx: Command, number: int) -> None:
        self.number = number

    @on.message
    def follow(self, ctx: Command, before: str) -> None:
        self.before = before
