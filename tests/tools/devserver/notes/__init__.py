"""A note that several people write at once, with their cursors, a bell and a picture; its page is live."""

from cluster import (
    Blob,
    Command,
    Document,
    Event,
    Presence,
    Principal,
    Record,
    Refused,
    Response,
    Table,
    Text,
    anyone,
    field,
    latest,
    on,
    read,
)

PAGE = """<!doctype html>
<title>Notes</title>
<textarea></textarea>
<script type="module" src="static/page.js"></script>
"""


class Cursor(Record):
    """Where somebody is in the text."""

    at: int


class Splice(Record):
    """Delete `delete` characters at `at`, then insert `insert` there."""

    at: int
    delete: int = 0
    insert: str = ""


class Card(Record):
    """A note of its own."""

    body: Text = field.public("")


class Rang(Event):
    """Somebody rang the bell."""

    by: Principal


class TooLittle(Refused):
    """Stars are never taken away."""


class Notes(Document, on_missing="create"):
    """One note."""

    gate = anyone

    body: Text = field.public("")
    cursors: Presence[Cursor] = field.public()
    stars: int = field.public(0)
    said: list[str] = field.public()
    picture: Blob | None = field.public(None)
    cards: Table[Card] = field.public(window=latest(2))

    @on.message
    def edit(self, ctx: Command, patches: list[Splice], base: int) -> None:
        self.body.edit([(patch.at, patch.delete, patch.insert) for patch in patches], base=base)

    @on.message
    def add_card(self, ctx: Command) -> str:
        return self.cards.name_of(self.cards.put(Card()))

    @on.message
    def edit_card(self, ctx: Command, card: str, patches: list[Splice], base: int) -> None:
        self.cards[card].body.edit([(patch.at, patch.delete, patch.insert) for patch in patches], base=base)

    @on.message
    def star(self, ctx: Command, by: int) -> None:
        if by < 0:
            raise TooLittle()
        self.stars += by

    @on.message
    def say(self, ctx: Command, text: str) -> None:
        self.said.append(text)

    @on.message
    def ring(self, ctx: Command) -> None:
        ctx.emit(Rang(ctx.sender))

    @on.message
    def hang(self, ctx: Command, picture: Blob) -> None:
        self.picture = picture

    @read.http("/")
    def page(self) -> Response:
        return Response(PAGE, media_type="text/html; charset=utf-8")
