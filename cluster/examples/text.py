"""A collaboratively edited text. The document rebases each edit over the concurrent edits of other users."""

from moot import Command, Document, Record, Text, anyone, field, on


class Splice(Record):
    """A text edit that deletes `delete` characters at offset `at`, and then inserts `insert` there.

    Offsets and lengths count Unicode code points.
    """

    at: int
    delete: int = 0
    insert: str = ""


class SharedText(Document, version=1):
    """A shared text. It starts with the content that its creator provides, or empty by default."""

    gate = anyone

    body: Text = field.public("")

    @on.construct
    def open(self, ctx: Command, content: str = "") -> None:
        self.body.append(content)

    @on.message
    def edit(self, ctx: Command, patches: list[Splice], base: int | None = None) -> int:
        """Apply splices in order, each to the result of the previous one, and return the new length of the text.

        base: the document index of the text that the client edited, or None for the current text. The splices are rebased over
        all edits made after that index. If the index is too old for that, the message is refused with StaleEdit.
        """
        if base is None:
            for patch in patches:
                self.body.splice(patch.at, patch.delete, patch.insert)
        else:
            self.body.edit([(patch.at, patch.delete, patch.insert) for patch in patches], base=base)
        return len(self.body)
