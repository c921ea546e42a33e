"""A document with links to other documents."""

from __future__ import annotations

import json
from typing import Any

from cluster.documents.runtime import LINK_CHANNEL, Code, Outcome, Settings
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import Stage, loaded

SOURCE = """
from cluster import Command, Document, Maybe, Principal, Record, anyone, field, link, links, on, read

class Card(Record):
    name: str
    age: int = 3
    secret: str = field.private("")

class Person(Document, space="people"):
    gate = anyone
    name: str = field.public("Ann")
    size: int = field.private(1)

    @read.policy
    def is_room(self, who: Principal) -> bool:
        return who == Principal("document:room/one", "moot")

    @read.export
    def card(self) -> Card:
        return Card(self.name * self.size, secret="hidden")

    @read.export(to=is_room)
    def known_as(self) -> str:
        return self.name

    @on.message
    def change(self, ctx: Command, name: str, size: int = 1) -> None:
        self.name, self.size = name, size

class Room(Document):
    gate = anyone
    host: str = field.public("")
    members: list[str] = field.public()
    card = link(Person.card, key=lambda self: self.host)
    cards = links(Person.card, keys=lambda self: self.members)

    @read.export
    def title(self) -> str:
        return f"with {self.card.get(Card('nobody')).name}"

    next = link(title, key=lambda self: "next")

    @on.message
    def sit(self, ctx: Command, host: str, members: list[str]) -> None:
        self.host, self.members = host, members

    @on.message
    def ask(self, ctx: Command) -> list[str]:
        match self.card:
            case Maybe(None):
                return ["nobody"]
            case Maybe(Card(name=name)):
                return [name]
        return []

    @on.message
    def look(self, ctx: Command, count: int) -> int:
        cards = self.cards
        return sum(len(cards[member].value.name) for member in self.members[:count])

    @on.message
    def compare(self, ctx: Command) -> tuple[bool, str, str]:
        card = self.card
        return card == Maybe(Card("Ann", 4), True), repr(card), type(card).__name__

    @on.message
    def steal(self, ctx: Command) -> None:
        self.card = None

    @read.view
    def shown(self) -> Card | None:
        return self.card.value

    @read.view
    def names(self) -> dict[str, str]:
        return {key: card.get(Card("?")).name for key, card in self.cards.items()}
"""


class Linked(Stage):
    """A document of one of the classes above."""

    def __init__(self, entry: str, settings: Settings | None = None, source: str = SOURCE) -> None:
        self.program = loaded(source, settings, entry=f"document:{entry}")
        self.instance = self.program.new(DocumentId("room", "one"))
        self.index = 0
        assert self.create().code is Code.OK

    def update(self, link: str, epoch: int, index: int, value: Any = None, *, gone: bool = False, hops: int = 0) -> Outcome:
        """An update as a leader logs it. Raises what `expect` raises."""
        update = {"link": link, "epoch": epoch, "index": index, "hops": hops, "present": not gone, "value": value}
        return self.fire(LINK_CHANNEL, json.dumps(update).encode(), Principal("documents", "moot"), 0)
