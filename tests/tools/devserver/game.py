"""Two document types in one file: a lobby, and the tables at which its guests play."""

from html import escape

from cluster import Command, Document, Event, Principal, Refused, Response, anyone, field, on, read


class Sat(Event):
    """Somebody has a seat."""

    who: Principal


class Full(Refused):
    """All seats are taken."""


class Lobby(Document, on_missing="create"):
    """Where guests wait."""

    gate = anyone

    guests: list[str] = field.public()

    @on.message
    def enter(self, ctx: Command, name: str) -> None:
        self.guests.append(name[0] + name[1:])

    @read.view
    def starting(self, letter: str) -> list[str]:
        return [name for name in self.guests if name.startswith(letter)]

    @read.http("/")
    def page(self, who: Principal) -> Response:
        return Response(f"<!doctype html><h1>For {escape(str(who))}</h1>", media_type="text/html; charset=utf-8")


class Table(Document):
    """Where two play."""

    gate = anyone

    seats: list[Principal] = field.public()

    @on.message
    def sit(self, ctx: Command) -> int:
        if len(self.seats) == 2:
            raise Full()
        self.seats.append(ctx.sender)
        ctx.emit(Sat(ctx.sender))
        return len(self.seats)
