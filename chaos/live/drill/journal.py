"""The document type of a drill. It stores every command, so a read shows which ones were lost."""

from cluster import Command, Document, anyone, field, on


class Journal(Document, version=1):
    """A document for recovery drills, which lists the numbers that its commands carried, in execution order."""

    gate = anyone

    numbers: list[int] = field.public()

    @on.message
    def write(self, ctx: Command, number: int, note: str = "") -> None:
        """Append a number. `note` is not stored; it carries the poison string that halts replicas."""
        self.numbers.append(number)
