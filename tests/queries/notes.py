"""The application under test, in all its versions, and random notes and queries for it."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import NamedTuple

USERS = ["alice@acme", "alice@acme2", "ben@acme"]
LISTER = "lister@acme"
"""The only principal that the `feed` policy admits."""
TEAMS = {"red": USERS[:2], "red2": USERS[1:], "é": USERS}
"""The agents of each team."""
KEYS = [f"note{number}" for number in range(16)]

WORDS = ["t", "te", "tea", "Team", "steam", "café", "CAFE", "самовар", "Сам", "42"]
"""Words that Moot and SQLite's tokenizer fold alike."""
LABELS = ["work", "Work", "work out", "tea", 'a"b\n']
VALUES = {
    "rank": [-(2**40), -256, -1, 0, 1, 2, 255, 256, 2**40],
    "title": ["", "a", "a\x00", "a\x00b", "a\x01", "ab", "B", "é", "\uffff", "😀"],
    "price": ["-100", "-1.55", "-1.5", "-0.001", "0", "0.00", "0.1", "1.5", "1.50", "1.55", "9", "10", "123456789012.125"],
    "weight": [-1e300, -2.5, -5e-324, -0.0, 0.0, 5e-324, 0.1, 2.0, 10.0, 1e300],
    "due": [-1, 0, 7],
}
"""The values of the sort fields. They are few, so that ties are common, and easy to misorder in an encoding."""


class Index(NamedTuple):
    by: tuple[str, ...]
    personal: bool = False
    searchable: bool = False
    scoped: bool = False
    ranked: bool = False
    words: str | list[str] | dict[str, int] = "text"

    @property
    def weights(self):
        """The weight of each searched field."""
        if isinstance(self.words, dict):
            return self.words
        return dict.fromkeys([self.words] if isinstance(self.words, str) else self.words, 1)

    @property
    def words_name(self):
        """The name under which a query gives its words."""
        return self.words if isinstance(self.words, str) else "words"

    @property
    def source(self):
        options = ['of="members"'] * self.personal + [f'words={self.words!r}, tags="labels", disclose=True'] * self.searchable
        options += ['scope="team", allow=Team.is_agent'] * self.scoped + ["ranked=True"] * self.ranked
        return f"measure.index({', '.join([*map(repr, self.by), *options])})"


INDEXES = {
    "mine": Index(("rank",), personal=True, searchable=True),
    "agenda": Index(("due", "price")),
    "my_titles": Index(("title", "weight"), personal=True),
    "my_keys": Index((), personal=True),
    "my_prices": Index(("price", "due"), personal=True, searchable=True, words=["heading", "text"]),
    "queue": Index(("rank",), searchable=True, scoped=True),
    "team_dues": Index(("due", "title"), scoped=True),
    "catalog": Index(("weight",), searchable=True),
    "due_titles": Index(("title", "due"), searchable=True),
    "my_best": Index(("rank",), personal=True, searchable=True, ranked=True, words={"heading": 3, "text": 1}),
    "team_best": Index(("price",), searchable=True, scoped=True, ranked=True, words=["text", "heading"]),
    "best": Index(("due", "title"), searchable=True, ranked=True),
}
MEASURES = {
    "notes": "measure.count()",
    "ranks": 'measure.sum("rank")',
    "dues": 'measure.sum("due")',
    "prices": 'measure.sum("price")',
    "lightest": 'measure.min("weight")',
    "first_due": 'measure.min("due")',
    "last_title": 'measure.max("title")',
    "dearest": 'measure.top(2, by="price")',
    "lowest": 'measure.top(2, by="rank", lowest=True)',
    "per_title": 'measure.group("title")',
    "ranks_per_due": 'measure.group("due", measure.sum("rank"))',
    "prices_per_rank": 'measure.group("rank", measure.sum("price"))',
}
SCOPED = {
    f"team_{name}": name
    for name in ("notes", "ranks", "prices", "first_due", "dearest", "lowest", "per_title", "prices_per_rank")
}
"""The scoped measures, each with the measure that it computes for one team."""
PERMANENT = frozenset({"mine", "agenda", "queue", "my_best", "notes", "team_notes"})
"""What every version declares. The public feed needs an index without `of`."""

SOURCE = """
# Revision {code.revision}
from decimal import Decimal

from moot import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read

class Entry(Record):
    rank: int
    title: str
    price: Decimal
    weight: float
    due: int | None
    labels: list[str] = field.{labels}()
    text: str = field.private()
    members: list[Principal] = field.private()
    team: str | None = field.private()
    heading: str = field.private()

class Team(Document, space="teams"):
    gate = anyone
    agents: list[Principal] = field.private()

    @on.construct
    def begin(self, ctx: Command, agents: list[Principal]) -> None:
        self.agents = agents

    @read.policy
    def is_agent(self, who: Principal) -> bool:
        return who in self.agents

class Note(Document):
    gate = anyone
    saved: Entry | None = field.private(None)
    draft: bool = field.private(False)

    @on.message
    def put(
        self, ctx: Command, rank: int, title: str, price: Decimal, weight: float, due: int | None,
        labels: list[str], text: str, members: list[Principal], team: str | None, heading: str, draft: bool,
    ) -> None:
        self.saved, self.draft = Entry(rank, title, price, weight, due, labels, text, members, team, heading), draft

    @on.delete
    def close(self, ctx: Command) -> bool:
        return True

    @read.export
    def entry(self) -> Entry | None:
        it = self.saved
        if it is None or (self.draft and not {code.exports_drafts}):
            return None
        return Entry(
            it.rank + {code.bonus}, it.title, it.price, it.weight, it.due, list(it.labels), it.text, list(it.members), it.team,
            it.heading,
        )

class Notes(Aggregate, source=Note.entry):
    gate = anyone

    @read.feed
    def may_follow(self, who: Principal) -> bool:
        return who.agent == "lister"
"""


@dataclass(frozen=True)
class Code:
    """One version of the application.

    declared: the names of its indexes and measures.
    revision: a number in a comment.
    bonus: what the export adds to a note's rank.
    """

    declared: frozenset[str]
    revision: int = 0
    bonus: int = 0
    exports_drafts: bool = False
    shows_labels: bool = True

    @property
    def indexes(self):
        return [name for name in INDEXES if name in self.declared]

    @property
    def measures(self):
        return [name for name in MEASURES if name in self.declared]

    @property
    def scoped(self):
        return [name for name in SCOPED if name in self.declared]

    @property
    def source(self):
        lines = [f"    {name} = {INDEXES[name].source}\n" for name in self.indexes]
        lines += [f"    {name} = {MEASURES[name]}\n" for name in self.measures]
        for name in self.scoped:
            call = f'{MEASURES[SCOPED[name]][:-1]}, scope="team", allow=Team.is_agent)'
            lines.append(f"    {name} = {call.replace('(, ', '(')}\n")
        return SOURCE.format(code=self, labels="public" if self.shows_labels else "private") + "".join(lines)


@dataclass(frozen=True)
class Query:
    """A query for one page of an index, for a scoped measure, or for the other measures if `index` is empty."""

    index: str = ""
    who: str = USERS[0]
    page: dict = field(default_factory=dict)

    @property
    def name(self):
        return f"Notes.{self.index}" if self.index else "Notes"

    @property
    def words(self):
        """The searched words, if any."""
        return self.page["where"].get(INDEXES[self.index].words_name, "") if self.index in INDEXES else ""

    @property
    def is_ranked(self):
        return bool(self.words) and INDEXES[self.index].ranked

    def asking(self, **changes):
        return replace(self, page=self.page | changes)


def secret_of(key):
    """A word that only the note with this key ever contains."""
    return f"hush{KEYS.index(key):02}"


def draw_code(random):
    """Draw a first version, which lacks two indexes, two measures and two scoped ones."""
    optional = [[name for name in names if name not in PERMANENT] for names in (INDEXES, MEASURES, SCOPED)]
    return Code(frozenset([*INDEXES, *MEASURES, *SCOPED]).difference(*(random.sample(names, 2) for names in optional)))


def draw_note(random, key):
    secret = secret_of(key)
    length = random.randrange(random.choice((9, 9, 9, 9, 150)))
    return {name: random.choice(values) for name, values in VALUES.items()} | {
        "title": random.choice([*VALUES["title"], secret, secret]),
        "due": random.choice([*VALUES["due"], None]),
        "labels": random.choices([*LABELS, secret], k=random.randrange(5)),
        "text": random.choice([" ", ", ", "\n"]).join([*random.choices(WORDS, k=length), secret]),
        "heading": " ".join(random.choices(WORDS, k=random.choice((0, 1, 1, 2, 3)))),
        "members": random.choices(USERS, k=random.randrange(6)),
        "team": random.choice([*TEAMS, *TEAMS, None, "", "red\nred2"]),
        "draft": random.random() < 0.15,
    }


def draw_query(random, name):
    """Draw a query for the first page of an index, or for a scoped measure."""
    if name in SCOPED:
        team = random.choice(list(TEAMS))
        return Query(name, random.choice(TEAMS[team]), {"where": {"team": team}})

    index = INDEXES[name]
    fixed = random.randint(0, len(index.by)) if random.random() < 0.4 else 0
    where = {each: random.choice(VALUES[each]) for each in index.by[:fixed]}

    if index.searchable and random.random() < 0.7:
        words = random.sample([*WORDS, secret_of(random.choice(KEYS))], random.choice((1, 1, 2, 3)))
        if random.random() < 0.4:
            words[-1] = words[-1][: random.randint(1, 5)] + "*"
        where[index.words_name] = " ".join(words)
    if index.searchable and random.random() < 0.3:
        where["labels"] = random.sample(LABELS, random.choice((1, 1, 2)))

    if index.scoped:
        where["team"] = random.choice(list(TEAMS))

    bounded = VALUES[index.by[fixed]] if fixed < len(index.by) else KEYS
    bounds = {bound: random.choice(bounded) for bound in ("start", "stop") if random.random() < 0.25}
    page = {"where": where, "reverse": random.random() < 0.5, "limit": random.choice((1, 2, 3, 5, 100)), **bounds}
    return Query(name, random.choice(TEAMS[where["team"]] if index.scoped else USERS), page)
