"""Generates a space of notes in several scripts, and queries on it."""
# ruff: noqa: RUF001

from random import Random
from typing import NamedTuple
from unicodedata import normalize

USERS = ["ann@acme", "bob@acme"]
SPACED = {
    "Latin": "tea team Café café Straße don't Łódź C++ C# Widget™ 1403",
    "Vietnamese": "Việt Vie\u0302\u0323t tiếng Đà",
    "Greek": "λέξης ΛΈΞΗΣ ᾠδή",
    "Cyrillic": "чай Ёлка п\u02bcять",
    "Arabic": "\u06a9تاب \u0643تاب م\u0640رحبا ۱۴۰۳ کتاب\u200cها",
    "Hebrew": "שָׁלוֹם שלום",
    "Devanagari": "हिन्दी \u0958लम क\u093cलम",
    "Hangul": "한국어 Python으로",
}
UNSPACED = {
    "Chinese": "会议 记录 预算 北京 红 色 的 苹果 ： \uf900",
    "Japanese": "東京 の 天気 カタカナ ﾃﾞｰﾀ がき か\u3099き",
    "Thai": "ก\u0e38\u0e49ง ก\u0e49\u0e38ง น้ำ เครื่อง ผ\u0e39\u0e49ใช\u0e49 ผ\u0e49\u0e39ใช\u0e49",
}
CHANGED_SEARCHES = ["预算会议", "红苹果", "東京天気", "ก\u0e49\u0e38ง", "ผ\u0e49\u0e39ใช\u0e49"]
"""Searches on which releases disagree, and which every seed therefore includes."""
TITLES = ["Agenda", "agenda", "Éthiopie", "Zimbabwe", "", "北京", "🎉", "Budget, in full. " * 200]
TAGS = ["work", "Work", "家"]
LISTINGS = {
    "": [],
    "listing = anyone": USERS,
    '@read.listing\n    def staff(self, who: Principal) -> bool:\n        return who.agent == "ann"': USERS[:1],
}
"""Each declaration, with the users that it admits."""
SOURCE = """{pin}
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read

class Row(Record):
    title: str
    text: str
    tags: list[str]
    owner: Principal

class Note(Document):
    gate = anyone
    {listing}
    title: str = field.public("")
    text: str = field.public("")
    tags: list[str] = field.public([])
    owner: Principal = field.public()

    @on.construct
    def write(self, ctx: Command, title: str, text: str, tags: list[str]) -> None:
        self.title = title
        self.text = text
        self.tags = list(tags)
        self.owner = ctx.sender

    @read.export
    def row(self) -> Row:
        return Row(self.title, self.text, list(self.tags), self.owner)

class Library(Aggregate, source=Note.row):
    gate = anyone
    notes = measure.index("title"{search})

class Own(Aggregate, source=Note.row):
    gate = anyone
    notes = measure.index("title", of="owner"{search})
"""


class Library(NamedTuple):
    """A program and its input.

    listers: the users that `listing` admits.
    notes, queries: the keyword arguments of each `simulate` and `find`.
    """

    name: str
    source: str
    listers: list
    notes: list
    queries: list


def generate_library(seed, edition):
    """A library with a pin, unless `edition` is empty."""
    name = f"library_{edition.replace('.', '_')}_{seed}"
    random = Random(name)
    minor = int(edition.removeprefix("0.") or 0)
    listing = list(LISTINGS)[(seed + minor + 1) % len(LISTINGS)]  # with seed 0, editions 0.6 and 0.7 have a policy
    can_search = minor >= 6
    pin = f'# moot: edition = "{edition}"' if edition else ""
    source = SOURCE.format(pin=pin, listing=listing, search=', words="text", tags="tags"' if can_search else "")
    notes = [_note(random, number) for number in range(12 if can_search else 4)]

    queries = [_query(random) | {"start": random.choice([None, "B", "a"])} for _ in range(4)]
    if can_search:
        queries += [_search(random, script) for script in [*SPACED, *UNSPACED] * 2 + [*UNSPACED] * 4]
        queries += [_query(random) | {"index": "Library.notes", "where": {"text": text}} for text in CHANGED_SEARCHES]
    return Library(name, source, LISTINGS[listing], notes, queries)


def _note(random, number):
    return {
        "key": f"n{number}",
        "by": random.choice(USERS),
        "title": random.choice(TITLES),
        "text": " ".join(_phrase(random, script, 4) for script in [*SPACED, *UNSPACED]),
        "tags": random.sample(TAGS, 2),
    }


def _query(random):
    index = random.choice(["Library.notes", "Library.notes", "Own.notes"])
    return {"index": index, "by": random.choice(USERS), "reverse": random.random() < 0.3, "where": {}}


def _search(random, script):
    text = _phrase(random, script, random.choice([1, 1, 2]))
    text = random.choice([text, text, text, f"{text[:-1]}*", f"{text}* ", f"{text} tea", "🎉"])
    return _query(random) | {"where": {"text": text, "tags": random.sample(TAGS, random.choice([0, 0, 1]))}}


def _phrase(random, script, count):
    separator = " " if script in SPACED else ""
    text = separator.join(random.choices((SPACED | UNSPACED)[script].split(), k=count))
    return normalize("NFD", text) if random.random() < 0.2 else text
