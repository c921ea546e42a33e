"""Small documents for the corners of tests of a `World`."""

from datetime import timedelta
from enum import Enum

from moot import Command, Document, Maybe, Principal, Record, Refused, anyone, field, link, on, read


class Color(Enum):
    RED = "red"
    GREEN = "green"


class Face(Record):
    color: Color


class AlreadyGreen(Refused):
    """The lamp is green."""


class Lamp(Document, space="lamps"):
    gate = anyone

    color: Color = field.public(Color.RED)
    answers: int = field.public(0)

    @on.message
    def switch(self, ctx: Command) -> None:
        if self.color == Color.GREEN:
            raise AlreadyGreen()
        self.color = Color.GREEN

    @on.message
    def inquire(self, ctx: Command, of: Principal) -> None:
        ctx.ask(of, Face(self.color), then=self.answered, within=timedelta(hours=1))

    @on.answer
    def answered(self, ctx: Command, answer: Maybe[bool]) -> None:
        self.answers += 1

    @on.message
    def remove(self, ctx: Command) -> None:
        ctx.delete()

    @read.export
    def face(self) -> Face:
        return Face(self.color)


class Mirror(Document, space="mirrors"):
    gate = anyone

    lamp = link(Lamp.face, key=lambda self: "lamp")

    @on.message
    def create(self, ctx: Command) -> str:
        return "the message"


class Echo(Document, space="echoes", on_missing="create"):
    """It sends every message back, without end."""

    gate = anyone

    @on.message
    def shout(self, ctx: Command, to: str) -> None:
        ctx.send(Echo.shout, to, ctx.key, on_missing="create")
