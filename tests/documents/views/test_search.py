"""Tests for searching an index by words and tags, against a model that filters a dictionary."""

import json
import random

import pytest

from cluster.documents import canonical_json
from cluster.documents.runtime import Code
from cluster.documents.views import indexes, postings, search
from cluster.errors import InvalidBundle, InvalidRequest, TooLarge
from tests.documents.conftest import Stage

SOURCE = """
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read

class Entry(Record):
    rank: int
    tags: list[str]
    text: str | None = field.private()
    members: list[Principal] = field.private()

class Note(Document):
    gate = anyone
    text: str = field.private("")

    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.text += text

    @read.export
    def entry(self) -> Entry:
        return Entry(0, [], self.text, [])

class Notes(Aggregate, source=Note.entry):
    gate = anyone
    mine = measure.index("rank", of="members", words="text", tags="tags", disclose=True)
    every = measure.index("rank", words="text", tags="tags", disclose=True)
    plain = measure.index("rank")
"""
WORDS = ["t", "te", "tea", "team", "steam", "cake", "чай"]
TAGS = ["tea", "Tea", "", "to\ndo"]
ANN, BEN = USERS = ["ann@acme", "ben@acme"]


class Shard:
    """A leader's index, and the exports that it was given."""

    def __init__(self):
        self.aggregate = Stage(SOURCE).program.declaration.aggregates["Notes"]
        self.total = self.aggregate.total()
        self.entries = {}
        self.steps = 0

    def put(self, key, entry):
        before, self.entries[key] = self.entries.get(key), entry
        return self.total.replace(key, *(json.dumps({"entry": each}).encode() for each in (before, entry)))

    def fill(self, count, text, member=ANN):
        for rank in range(count):
            self.put(f"{member}{rank}", {"rank": rank, "tags": [], "text": text.format(rank), "members": [member]})

    def find(self, query, index="mine", who=ANN, between_steps=lambda: None):
        asked, self.steps = json.dumps(query).encode(), 1
        page = self.aggregate.page(index, asked)
        while (part := self.total.page(index, asked, who)) is None:
            self.steps += 1
            assert self.steps < 1000
            between_steps()
        page.absorb(part)
        return json.loads(canonical_json.encode(page.result()))

    def model(self, query, index, who):
        def has(text, word):
            return any(each.startswith(word[:-1]) if word[-1] == "*" else each == word for each in (text or "").split())

        places = [
            (entry["rank"], key)
            for key, entry in self.entries.items()
            if entry and (index == "every" or who in entry["members"]) and entry["rank"] >= query["start"]
            if all(has(entry["text"], word) for word in query["where"]["text"].split())
            if set(query["where"]["tags"]) <= set(entry["tags"])
        ]
        return sorted(places, reverse=query["reverse"])


def some(source, values, most):
    return source.choices(values, k=source.randint(0, most))


def drawn_query(source):
    text = " ".join(some(source, WORDS, 2))
    where = {"text": text and text + source.choice(("", "*")), "tags": some(source, TAGS, source.choice((0, 2)))}
    return {"where": where, "start": source.randrange(2), "limit": source.randint(1, 4), "reverse": source.random() < 0.5}


@pytest.mark.parametrize("read_max", [0, 6, 1000])
@pytest.mark.parametrize("rows_per_step", [1, 8, 1000])
def test_every_page_equals_the_model_while_documents_change(rows_per_step, read_max, monkeypatch):
    """The model ignores the documents of other users, so neither a page's length nor a live update can depend on them."""
    monkeypatch.setattr(search, "STEP_BYTES", rows_per_step * search.VISIT_BYTES)
    monkeypatch.setattr(postings, "READ_MAX", read_max)
    monkeypatch.setattr(postings, "POSTED_MAX", 5)
    source, shard = random.Random(rows_per_step + read_max), Shard()

    def change(key=None):
        text, tags, members = " ".join(some(source, WORDS, 5)) or None, some(source, TAGS, 3), some(source, USERS, 3)
        entry = {"rank": source.randrange(5), "tags": tags, "text": text, "members": members}
        shard.total.housekeep()
        return shard.put(key or f"k{source.randrange(25)}", entry if source.random() < 0.9 else None)

    for _ in range(120):
        query, index, who, last = drawn_query(source), source.choice(("mine", "every")), source.choice(USERS), None
        reach, before = shard.total.reach(index, json.dumps(query).encode(), who), shard.model(query, index, who)
        is_woken = any(name == index and reach.includes(row) for name, row in change("k0"))
        assert is_woken == any(key == "k0" for _, key in before + shard.model(query, index, who))
        while query.get("after") != "":
            page = shard.find(query, index, who, change)
            rest = [at for at in shard.model(query, index, who) if not last or (at < last if query["reverse"] else at > last)]
            expected = rest[: query["limit"]]
            rows = [{"document": key, "value": {"rank": rank, "tags": shard.entries[key]["tags"]}} for rank, key in expected]
            assert (page["rows"], bool(page["next"])) == (rows, rest != expected)
            query["after"], last = page["next"], expected and expected[-1]
    for key in shard.entries:
        shard.put(key, None)
    assert [index.size for index in shard.total._indexes.values()] == [0, 0, 0]


@pytest.mark.parametrize("index", ["mine", "plain"])
def test_a_later_live_page_ignores_a_change_to_the_row_of_its_token(index):
    shard = Shard()
    shard.fill(2, "tea")
    reach = shard.total.reach(index, json.dumps({"after": shard.find({"limit": 1}, index)["next"]}).encode(), ANN)
    assert [reach.includes(row) for name, row in shard.put(f"{ANN}0", None) if name == index] == [False]


def test_only_a_rare_combination_of_common_terms_takes_several_steps(monkeypatch):
    monkeypatch.setattr(search, "STEP_BYTES", 10 * search.VISIT_BYTES)
    monkeypatch.setattr(postings, "READ_MAX", 50)
    shard = Shard()
    shard.fill(95, "tea w{}x")
    shard.fill(95, "cake", BEN)
    for text, steps in {"tea": 1, "t*": 1, "tea w90x": 1, "w90*": 1, "tea cake": 10}.items():
        shard.find({"where": {"text": text}, "limit": 5})
        assert shard.steps == steps, text
    assert shard.total.page("mine", b'{"where":{"text":"cake"}}', ANN) is None
    for is_remembered in (True, False):
        shard.total.housekeep()
        assert bool(shard.total._indexes["mine"]._scans) == is_remembered


def test_an_index_with_too_many_terms_is_rebuilt_only_once_it_has_shrunk(monkeypatch):
    monkeypatch.setattr(indexes, "INDEX_BYTES_MAX", 50_000)
    shard = Shard()
    shard.fill(1, " ".join(map(str, range(1000))))
    with pytest.raises(TooLarge):
        shard.find({})
    assert not shard.total.spent
    shard.fill(1, "tea")
    assert shard.total.spent


@pytest.mark.parametrize("tags", ["a b", ["a b", "c"], '["a b", "c"]'])
def test_tags_can_be_given_as_in_a_url(tags):
    shard = Shard()
    shard.put("one", {"rank": 1, "tags": ["c", "a b"], "text": None, "members": [ANN]})
    assert shard.find({"where": {"tags": tags, "rank": "1"}})["rows"]


def test_an_invalid_search_names_its_mistake():
    shard = Shard()
    shard.fill(2, "tea cake")
    token = shard.find({"where": {"text": "tea"}, "limit": 1})["next"]
    for reason, query in {
        "text must be a string": {"where": {"text": None}},
        "tags must be a string": {"where": {"tags": [1]}},
        "at most 16 words": {"where": {"text": " ".join(map(str, range(17)))}},
        "not a token for this query": {"where": {"text": "cake"}, "after": token},
    }.items():
        with pytest.raises(InvalidRequest, match=reason):
            shard.find(query)


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        (", disclose=True", "", "text is not public"),
        ('words="text", tags="tags", disclose=True', 'tags="text"', "text is not public"),
        ('words="text"', 'words="rank"', "needs a string"),
        ('words="text"', 'words="tags"', "different fields"),
    ],
)
def test_an_invalid_declaration_is_rejected(old, new, reason):
    with pytest.raises(InvalidBundle, match=reason):
        Stage(SOURCE.replace(old, new))


def test_a_format_that_older_nodes_run_has_no_search():
    with pytest.raises(InvalidBundle, match="search needs edition"):
        Stage(SOURCE, format=5)


def test_a_write_beyond_the_limit_fails():
    note = Stage(SOURCE)
    note.create()
    assert note.run("write", text="tea " * 16_000).code is Code.OK
    assert json.loads(note.run("write", text="tea " * 1000).answer) == {"limit": "export"}
