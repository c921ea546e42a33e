"""The document type of the soak and disk tests. It checks message order itself, so its size stays constant."""

from cluster import Command, Document, anyone, field, on


class Tally(Document, version=1):
    """A document that verifies that each writer sends 1, 2, 3 and so on. It stores only each writer's last number."""

    gate = anyone

    last: dict[str, int] = field.public()
    wrong: list[str] = field.public()
    """Descriptions of the first duplicated or out-of-order numbers."""

    @on.message
    def count(self, ctx: Command, number: int, padding: str = "") -> None:
        """Record the sender's next number. `padding` only increases the message size."""
        writer = ctx.sender.agent
        expected = self.last.get(writer, 0) + 1
        if number != expected and len(self.wrong) < 10:
            self.wrong.append(f"{writer} sent {number} where {expected} was next")
        self.last[writer] = number
