"""The document of a drill. It keeps every command, so a read shows which ones were lost."""

from cluster import Command, Document, anyone, field, on


class Journal(Document, version=1):
    """The numbers of all commands, in the order in which they ran."""

    gate = anyone

    numbers: list[int] = field.public()

    @on.message
    def write(self, ctx: Command, number: int, note: str = "") -> None:
        """note: is not stored; it carries the text at which nodes crash."""
        self.numbers.append(number)
