"""A guest book as a website: an HTML page with a form, a JSON feed, static files, and a webhook for deliveries.

The page is at /visitors/KEY/ on any node that serves HTTP. Visiting a new key creates that book.
"""

from __future__ import annotations

from html import escape

from moot import (
    BadRequest,
    Command,
    Document,
    Principal,
    Record,
    Refused,
    Request,
    Response,
    Table,
    anyone,
    field,
    latest,
    on,
    read,
)

HTML = "text/html; charset=utf-8"
TEXT_CHARACTERS_MAX = 500
ENTRIES_SHOWN = 50


class Closed(Refused):
    """The book is closed."""


class Entry(Record):
    """One entry in the guest book."""

    author: Principal
    text: str
    day: str


class Delivery(Record):
    """The payload that a delivery service posts to the webhook."""

    parcel: str
    weight_grams: int = 0


class Visitors(Document, on_missing="create"):
    """A guest book that any visitor may read and sign."""

    gate = anyone

    owner: Principal = field.public()
    closed: bool = field.public(False)
    entries: Table[Entry] = field.public(window=latest(ENTRIES_SHOWN))
    parcels: dict[str, int] = field.public({})

    @on.construct
    def open(self, ctx: Command) -> None:
        self.owner = ctx.sender

    @read.http("/")
    def page(self, who: Principal) -> Response:
        """Render the book as an HTML page."""
        rows = "".join(
            f"<li><b>{escape(str(entry.author))}</b> <time>{entry.day}</time><p>{escape(entry.text)}</p></li>"
            for entry in self.entries.latest(ENTRIES_SHOWN)
        )
        form = "<p>The book is closed.</p>" if self.closed else FORM
        return Response(PAGE.format(who=escape(str(who)), form=form, rows=rows), media_type=HTML)

    @read.http("/feed")
    def feed(self) -> list[Entry]:
        """Return the latest entries as JSON, newest last."""
        return list(self.entries.latest(ENTRIES_SHOWN))

    @on.http("/sign")
    def sign(self, ctx: Command, request: Request) -> Response:
        """Handle the submission of the page's form."""
        text = request.form().get("text", "").strip()
        if not 1 <= len(text) <= TEXT_CHARACTERS_MAX:
            raise BadRequest(f"an entry must have 1 to {TEXT_CHARACTERS_MAX} characters")
        if self.closed:
            raise Closed()
        self.entries.put(Entry(ctx.sender, text, ctx.now.isoformat()[:10]))
        return Response(status=303, headers={"location": "."})

    @on.http("/parcels")
    def delivered(self, ctx: Command, request: Request) -> int:
        """Record a delivered parcel (a webhook), and return the number of parcels."""
        delivery = request.json(Delivery)
        self.parcels[delivery.parcel] = delivery.weight_grams
        return len(self.parcels)

    @on.http("/parcels/{parcel}", method="DELETE")
    def collected(self, ctx: Command, parcel: str) -> None:
        """Remove a parcel that was collected."""
        self.parcels.pop(parcel, None)

    @on.message
    def close(self, ctx: Command) -> None:
        """Close the book, if the sender is its owner."""
        if ctx.sender == self.owner:
            self.closed = True


FORM = """<form method="post" action="sign">
<label>Your words <textarea name="text" maxlength="500" required></textarea></label>
<button>Sign</button>
</form>"""

PAGE = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Visitors</title>
<link rel="stylesheet" href="static/page.css">
<link rel="icon" href="static/pen.svg">
<script type="module" src="static/page.js"></script>
<h1>Visitors</h1>
<p>You are <b>{who}</b>.</p>
{form}
<ul id="entries">{rows}</ul>
<p><button id="older" hidden>Older</button> <button id="newer" hidden>Newer</button></p>
</html>
"""
