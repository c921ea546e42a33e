"""A document that creates and drops reference cycles in every way that an author can."""

from datetime import timedelta

from cluster import Blob, Command, Document, Presence, Principal, Record, Table, Text, anyone, field, on, read


class Note(Record):
    tags: list[str]


class Card(Record):
    id: int
    notes: list[Note]
    column: int = 0


class Cursor(Record):
    at: list[int]


def card(id: int) -> Card:
    return Card(id, [Note(["a"]), Note(["b"])])


class Board(Document, on_missing="create", version=1):
    gate = anyone

    @read.policy
    def shows(self, row: Card, who: Principal) -> bool:
        return bool(row.notes)

    cards: Table[Card] = field.visible(shows, key="id", index=("column",))
    pile: list[Card] = field.public()
    named: dict[str, Card] = field.public()
    top: Card | None = field.public(None)
    file: Blob | None = field.public(None)
    title: Text = field.public("")
    ballast: str = field.private("")
    visits: int = field.public(0)
    cursors: Presence[Cursor] = field.public()

    @read.view
    def fresh(self) -> list[Card]:
        return [card(len(self.cards)), *self.cards.where(column=0)]

    @read.view
    def broken(self, who: Principal) -> int:
        return 1 // len(self.pile)

    @read.http("/size")
    def size(self) -> int:
        return 1 // len(self.pile)

    @on.http("/visit")
    def visit(self, ctx: Command) -> None:
        self.visits += 1

    @on.connect
    def enter(self, ctx: Command) -> None:
        self.visits += 1

    @on.message
    def fill(self, ctx: Command, ballast: int = 0) -> None:
        self.ballast = "a" * ballast
        self.top = card(0)
        self.pile = [card(id) for id in range(5)]
        for id in range(80):
            self.cards.put(card(id))
        for name in "abc":
            self.named[name] = card(0)

    @on.message
    def drop(self, ctx: Command, fails: bool = False) -> Card:
        self.cards.remove(self.cards[0])
        self.cards[1].notes = self.pile.pop().notes
        self.pile[0] = self.named.pop("a")
        del self.pile[1:2]
        wrapper = Card(0, [self.cards[2].notes.pop()])
        self.cards.clear()
        self.named.clear()
        self.pile.clear()
        self.top = card(1)
        if fails:
            raise ValueError(wrapper)
        return wrapper

    @on.message
    def store_twice(self, ctx: Command) -> None:
        self.pile.extend(list(self.cards)[:1] * 2)

    @on.message
    def tangle(self, ctx: Command, forever: bool = False) -> None:
        knot: list[object] = [self.pile.pop(), self.cards, self, ctx]
        knot.append({"knot": knot, "closure": lambda: knot})
        while forever:
            self.ballast = "a" * 10_000 + str(len(knot))
            knot.append(0)

    @on.message
    def start(self, ctx: Command, given: Card) -> None:
        ctx.start(self.carry, given)

    async def carry(self, ctx: Command, given: Card) -> None:
        taken, kept = self.pile.pop(), self.cards[3]
        await ctx.sleep(timedelta(milliseconds=1))
        kept.notes = taken.notes
        self.top = None
        await ctx.sleep(timedelta(days=1))
        self.top = given

    @on.message
    def attach(self, ctx: Command, file: Blob) -> None:
        self.file = file

    @on.message
    def burn(self, ctx: Command) -> None:
        ctx.delete()
