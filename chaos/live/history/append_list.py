"""The document type under test. A read reveals the order of all earlier writes, and any that were lost or repeated."""

from cluster import Command, Document, anyone, field, on


class AppendList(Document, version=1, on_missing="create"):
    """An append-only list of numbers. It is created on first use, so a lost document reads as an empty list."""

    gate = anyone

    elements: list[int] = field.public()

    @on.message
    def append(self, ctx: Command, element: int) -> None:
        self.elements.append(element)
