"""The documents of the privacy episodes. The owner sees everything, and can hide parts from everybody else.

The three classes differ in how their viewers share patches: all of them in a `Room`, those with equal rights in an `Office`,
and only those of one user in an `Archive`. No handler branches on a secret, and no policy reads one.
"""

from copy import deepcopy
from dataclasses import dataclass

from cluster import (
    Aggregate,
    Command,
    Document,
    Event,
    Principal,
    Record,
    Refused,
    Table,
    Tally,
    Text,
    anyone,
    field,
    latest,
    measure,
    on,
    read,
)

OWNER = "owner@sim"


class Shelf(Record):
    """Has each text as an element, as a key and as an edit, because a patch can leak it in each of these forms."""

    lines: list[str] = field.public()
    places: dict[str, int] = field.public()
    typed: Text = field.public("")


class Folder(Record):
    name: str
    shelf: Shelf
    hidden: bool = False


class Card(Record):
    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who == OWNER

    back: Shelf = field.visible(is_owner)


class Summary(Record):
    size: int
    poster: list[str]
    safe: list[str] = field.private()


class Said(Event):
    text: str


@dataclass
class Declined(Refused):
    """Carries a record with a private field."""

    summary: Summary


class Room(Document, version=1):
    """Has only public and private fields."""

    gate_hidden: bool = field.private(False)
    board: Shelf = field.public()
    poster: Shelf = field.public()
    safe: Shelf = field.private()
    copies: list[Shelf] = field.public()
    copied_rows: Table[Shelf] = field.public()
    draft: Text = field.private("")
    votes: Tally = field.private(add=anyone)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who == OWNER or not self.gate_hidden  # reads no field for the owner

    @read.policy
    def owner_hears(self, said: Said, who: Principal) -> bool:
        return who == OWNER

    @on.construct
    def open(self, ctx: Command) -> None:
        self.furnish()

    def furnish(self) -> None:
        self.board, self.poster, self.safe = Shelf(), Shelf(), Shelf()

    def shelf(self, place: str) -> Shelf:
        return self.board if place == "board" else self.poster if place == "poster" else self.safe

    def summarize(self) -> Summary:
        return Summary(len(self.poster.lines), list(self.poster.lines), list(self.safe.lines))

    @on.message
    def hide_gate(self, ctx: Command, hidden: bool) -> None:
        self.gate_hidden = hidden

    @on.message
    def write(self, ctx: Command, place: str, text: str) -> None:
        shelf = self.shelf(place)
        shelf.places[text] = len(shelf.lines)
        shelf.lines.append(text)
        shelf.typed.edit([(0, 0, text)], base=ctx.index - 1)

    @on.message
    def erase(self, ctx: Command, place: str) -> None:
        shelf = self.shelf(place)
        while shelf.lines:
            del shelf.places[shelf.lines.pop()]
        shelf.typed.edit([(0, len(shelf.typed), "")], base=ctx.index - 1)

    @on.message
    def publish_blank(self, ctx: Command, move: bool) -> None:
        """Store the safe in public fields, and only then blank it."""
        row, item = deepcopy(self.safe), self.safe if move else deepcopy(self.safe)
        if move:
            self.safe = Shelf()
        self.copied_rows.put(row)
        self.copies.append(item)
        for stored in (row, item):
            stored.lines, stored.places, stored.typed = [], {}, Text("")

    @on.message
    def announce(self, ctx: Command, text: str) -> None:
        ctx.emit(Said(text))

    @on.message
    def whisper(self, ctx: Command, text: str) -> None:
        ctx.emit(Said(text), to=self.owner_hears)

    @on.message
    def rewrite(self, ctx: Command, text: str) -> None:
        self.draft = Text(text)

    @on.message
    def edit(self, ctx: Command, base: int) -> None:
        self.draft.edit([(0, 0, "x")], base=base)

    @on.message
    def decline(self, ctx: Command) -> None:
        """Refuse after a write, which must be undone."""
        self.board = deepcopy(self.safe)
        raise Declined(summary=self.summarize())

    @read.export
    def summary(self) -> Summary:
        return self.summarize()


class Office(Room, version=1):
    """Adds a field with a policy, and a view with an argument."""

    @read.policy
    def sees_drawer(self, who: Principal) -> bool:
        return who == OWNER or not self.drawer_hidden

    drawer_hidden: bool = field.private(False)
    drawer: Shelf = field.visible(sees_drawer)

    def furnish(self) -> None:
        super().furnish()
        self.drawer = Shelf()

    def shelf(self, place: str) -> Shelf:
        return self.drawer if place == "drawer" else super().shelf(place)

    @on.message
    def hide_drawer(self, ctx: Command, hidden: bool) -> None:
        self.drawer_hidden = hidden

    @read.view
    def newest(self, count: int = 1) -> list[str]:
        return list(self.board.lines)[-count:]


class Archive(Office, version=1):
    """Adds a policy for rows, and one for a field of a record."""

    @read.policy
    def sees_folder(self, folder: Folder, who: Principal) -> bool:
        return who == OWNER or not folder.hidden

    folders: Table[Folder] = field.visible(sees_folder, key="name", window=latest(2))
    card: Card = field.public()

    def furnish(self) -> None:
        super().furnish()
        self.folders.put(Folder("only", Shelf()))
        self.card = Card(Shelf())

    def shelf(self, place: str) -> Shelf:
        return self.folders["only"].shelf if place == "folder" else self.card.back if place == "card" else super().shelf(place)

    @on.message
    def hide_folder(self, ctx: Command, hidden: bool) -> None:
        self.folders["only"].hidden = hidden


class Summaries(Aggregate, source=Room.summary):
    gate = anyone

    largest = measure.top(100, by="size")
    by_size = measure.index("size")
