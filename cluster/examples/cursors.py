"""A shared text with live cursors. The text is durable state; a cursor is presence, and lasts as long as its connection."""

from moot import Command, Document, Presence, Record, Text, anyone, field, on


class Cursor(Record):
    """A user's position in the text and the length of their selection, in Unicode code points."""

    at: int
    selected: int = 0


class Splice(Record):
    """A text edit that deletes `delete` characters at offset `at`, and then inserts `insert` there."""

    at: int
    delete: int = 0
    insert: str = ""


class Page(Document, version=1, on_missing="create"):
    """A shared text with its viewers' cursors. It is created on first use."""

    gate = anyone

    body: Text = field.public("")
    cursors: Presence[Cursor] = field.public()

    @on.message
    def edit(self, ctx: Command, patches: list[Splice], base: int | None = None) -> int:
        """Apply splices in order and return the new length. `base` is the index of the state that the client edited."""
        if base is None:
            for patch in patches:
                self.body.splice(patch.at, patch.delete, patch.insert)
        else:
            self.body.edit([(patch.at, patch.delete, patch.insert) for patch in patches], base=base)
        return len(self.body)
