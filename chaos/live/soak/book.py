"""The large document type of the soak test."""

from cluster import Blob, Command, Document, Record, anyone, field, on


class Page(Record):
    """One page, with the revision from which a reader can derive its text."""

    revision: int
    text: str


class Book(Document, on_missing="create"):
    """A document whose size depends on its pages, with an uploaded file."""

    gate = anyone

    pages: dict[str, Page] = field.public()
    cover: Blob | None = field.public(None)

    @on.message
    def write(self, ctx: Command, page: str, revision: int, text: str) -> None:
        """Add or replace a page."""
        self.pages[page] = Page(revision, text)

    @on.message
    def set_cover(self, ctx: Command, file: Blob) -> None:
        """Replace the file."""
        self.cover = file
