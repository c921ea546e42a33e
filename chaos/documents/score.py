"""The simulator's own document that aggregates count: a name, an owner, and a number that only rises."""

from cluster import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read


class Given(Record):
    name: str
    number: int
    owner: Principal
    text: str = field.private()
    title: str = field.private()


class Score(Document, version=1):
    """It does not take part before it has a number."""

    gate = anyone

    name: str = field.public()
    number: int = field.public(0)
    owner: Principal = field.public()

    @on.construct
    def open(self, ctx: Command, name: str) -> None:
        self.name, self.owner = name, ctx.sender

    @on.message
    def put(self, ctx: Command, number: int) -> None:
        self.number = max(self.number, number)

    @on.delete
    def close(self, ctx: Command) -> bool:
        return True

    @read.export
    def given(self) -> Given | None:
        text = "Odd score" if self.number % 2 else "An even score"
        text += " score" * (self.number % 3)
        title = "" if self.number % 2 else ("", "Top score", "Ev score")[self.number % 3]
        return Given(self.name, self.number, self.owner, text, title) if self.number else None


class Scores(Aggregate, source=Score.given):
    gate = anyone

    times = measure.group("name")
    numbers = measure.group("name", measure.sum("number"))
    total = measure.sum("number")
    best = measure.top(2, by="number")
    least = measure.min("number")
    ranked = measure.index("number")
    own = measure.index("number", of="owner")
    searched = measure.index("number", of="owner", words="text", disclose=True)
    weighed = measure.index("number", of="owner", words={"title": 5, "text": 1}, ranked=True, disclose=True)
