"""A generator of document classes, which combines features with access rules, and of calls to them."""

from tests.compatibility.behavior.scenario import some

USERS = ["ann@acme", "ann@acme", "ben@acme", "eve@other"]
WORDS = ["tea", "Tea", "", "né", "a longer line"]
GATES = ["True", "True", 'who.authority == "acme"', "who not in self.banned"]
RULES = [*GATES, 'who == "ann@acme"', "len(self.lines) < 4"]
LINKED_RULE = 'self.source.get("") != "tea" or who == "ann@acme"'
MARKERS = ["public()", "public()", "private()", "visible(may_see)"]
CODE = """
from datetime import timedelta
from moot import Aggregate, Command, Document, Maybe, Principal, Record, Refused, Table, anyone, field, link, measure, on, read

class TooMany(Refused):
    "There are too many lines."

class Row(Record):
    text: str
    size: int
    owner: Principal

class Source(Document, space="sources"):
    gate = anyone
    name: str = field.public("host")
    @on.message
    def rename(self, ctx: Command, text: str) -> int:
        self.name = text
        return 60 // len(text)
    @read.export
    def known_as(self) -> str:
        return self.name

class Main(Document):
    @read.gate
    def enter(self, who: Principal) -> bool:
        return {gate}
    @read.policy
    def may_see(self, who: Principal) -> bool:
        return {rules[0]}
    @read.policy
    def may_write(self, who: Principal) -> bool:
        return {rules[1]}
    banned: list[Principal] = field.private()
    lines: list[str] = field.{markers[0]}
    rows: Table[Row] = field.{markers[1]}
    @read.view
    def summary(self) -> str:
        return {view}
    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.lines.append({values[0]})
    @on.answer
    def answered(self, ctx: Command, answer: Maybe[int]) -> None:
        self.lines.append(str(answer.value) + str(ctx.refused) + {values[1]})
    @read.export
    def entry(self) -> Row | None:
        return Row(self.lines[-1], len(self.rows), Principal("ann", "acme")) if self.lines else None
"""
LINK = '    source = link(Source.known_as, key=lambda self: "source")\n'
LINK_HANDLER = '    @on.link(source)\n    def changed(self, ctx: Command) -> None:\n        self.lines.append("changed")\n'
HANDLER = "    @on.message{}\n    def do{}(self, ctx: Command, text: str, other: Principal) -> str:\n        {}\n"
INDEX = "class Listing(Aggregate, source=Main.entry):\n    gate = anyone\n    rows = measure.index({})\n"
MEASURES = ["count()", 'sum("size")', 'top(2, by="size")']
VALUES = ["str(len(self.lines))", '"|".join(sorted(self.lines))[:40]', "str(sum(row.size for row in self.rows.values()))"]
STATEMENTS = [
    *["self.lines.append({value})"] * 3,
    "self.lines.pop()",
    "self.rows.put(Row({value}, len(text), ctx.sender))",
    'self.banned = [other] if other.agent != "ann" else []',
    "if len(self.lines) > 2: raise TooMany()",
    "ctx.after(timedelta(seconds={seconds}), self.ring, id=text + 'x')",
    "ctx.every(timedelta(seconds=5 * {seconds}), self.ring, id='repeated')",
    "ctx.cancel(self.ring)",
    *["ctx.ask(other, {value}, then=self.answered, within=timedelta(seconds={seconds}))"] * 2,
    'ctx.send(Source.rename, "source", text, then=self.answered)',
]
HANDLERS = 4


def generate_document(random, name):
    """The files and steps of a class `Main`, beside a `Source` that is sometimes unreachable."""
    has_link, has_index = random.random() < 0.7, random.random() < 0.6
    values = VALUES + ['self.source.get("?")'] * 2 * has_link
    source = CODE.format(
        gate=random.choice(GATES + [LINKED_RULE] * has_link),
        rules=random.choices(RULES + [LINKED_RULE] * has_link, k=2),
        markers=random.choices(MARKERS, k=2),
        view=random.choice(values),
        values=random.choices([*values, "ctx.now.isoformat()"], k=2),
    )
    source += (LINK + random.choice(["", LINK_HANDLER])) * has_link
    for number in range(HANDLERS):
        lines = [*random.sample(STATEMENTS, random.randint(1, 3)), "return {value}"]
        body = [line.format(value=random.choice([*values, "text"]), seconds=random.choice([2, 30, 300])) for line in lines]
        source += HANDLER.format(random.choice(["", "(allow=may_write)"]), number, "\n        ".join(body))
    source += INDEX.format(random.choice(['"text"', '"size", "text"', '"size", of="owner"'])) * has_index

    steps = [["add_source"], *(["watch", who] for who in some(random, USERS[1:]))]
    for _ in range(20):
        who, parameters = random.choice(USERS), {"text": random.choice([*WORDS * 3, 5]), "other": random.choice(USERS)}
        choices = [
            *([["send", who, f"do{number % HANDLERS}", parameters]] for number in range(8)),
            *([[verb, who]] for verb in ["find", "aggregate"] * has_index),
            [["answer", who, random.choice([1, 2, "no number"])]],
            [["refuse", who]],
            [["rename_source", random.choice(WORDS)]],
            [["part"], ["advance", random.choice([1, 10, 10])]],
            [["advance", random.choice([1, 5, 35])]],
            [[random.choice(["join", "join", "restart"])]],
        ]
        steps += random.choice(choices)
    if has_index and random.random() < 0.4:
        source += f"    total = measure.{random.choice(MEASURES)}\n"
    return {f"{name}.py": source}, steps
