"""Tests for ranked searches, against a model that scores each document alone."""

import base64
import json
import math
import random
import sys
from fnmatch import fnmatchcase
from fractions import Fraction

import pytest

from cluster.documents.stored_formats.rules import RANKED_INDEXES
from cluster.documents.views.ranking import score_of, title_pattern, weigh
from cluster.documents.views.terms import SearchFields
from cluster.errors import InvalidBundle, InvalidRequest
from cluster.shard.indexes import store
from cluster.shard.reads import index_pages
from tests.documents.conftest import Stage
from tests.documents.views.searched_notes import ANN, BEN, SOURCE, TAGS, USERS, WORDS, Shard, drawn_query, some
from tests.queries.model import weight
from tests.shard.indexes.stored import StoredIndex, declare, merge_pages

RANKED = SOURCE.replace("disclose=True", "ranked=True, disclose=True")
ARTICLES = "title: str; body: str | None; tags: list[str]; words: str; size: int; note: str = field.private()"


def counts_of(words, query):
    return [max(words.count(word) for word in words if fnmatchcase(word, asked)) for asked in set(query.split())]


def score(text, query):
    words = (text or "").split()
    if words and sorted(words) == sorted(query.rstrip("*").split()):
        return math.inf
    return sum(weight([(1, count, len(words))]) for count in counts_of(words, query))


def old_score(text, query):
    """The score of release 0.8: BM25 without word rarity, for an average length of 100."""
    words = (text or "").split()
    length = math.floor(2 ** ((math.floor(2 * math.log2(len(words))) + 1) / 2)) if words else 0
    damping = Fraction(12, 10) * (Fraction(1, 4) + Fraction(3, 4) * length / 100)
    return sum(math.floor(255 * count / (count + damping)) for count in counts_of(words, query))


def ranking(shard, query, index, who, score):
    sign = 1 if query["reverse"] else -1
    text = query["where"]["text"]
    scored = [(sign * score(shard.entries[key]["text"], text), rank, key) for rank, key in shard.model(query, index, who)]
    return sorted(scored, reverse=query["reverse"])


def keys_of(page):
    return [row["document"] for row in page["rows"]]


def found(words, query, articles):
    """Return the keys that a search finds among pairs of title and body, which two shards share."""
    aggregate = declare(ARTICLES, f"best = measure.index(words={words}, ranked=True)")
    shards = [StoredIndex(aggregate), StoredIndex(aggregate)]
    for number, (title, body) in enumerate(articles):
        shards[number % 2].put(str(number), {"title": title, "body": body, "tags": [], "words": "", "size": 0, "note": ""})
    return [int(key) for key in keys_of(merge_pages(shards, "best", {"where": query}))]


@pytest.mark.parametrize(("options", "score"), [({}, score), ({"format": RANKED_INDEXES}, old_score)], ids=["new", "old"])
@pytest.mark.parametrize(
    ("step_cost", "at_once", "entries", "shares"), [(1, 3, 1, 8), (100, 2, 24, 1), (200, 8, 2, 99), (8192, 256, 24, 8)]
)
def test_every_page_equals_the_model_while_documents_change(step_cost, at_once, entries, shares, options, score, monkeypatch):
    """The model ignores the documents of other users, so neither the order nor a token can depend on them."""
    monkeypatch.setattr(index_pages, "STEP_COST", step_cost)
    monkeypatch.setattr(index_pages, "ROWS_AT_ONCE", at_once)
    monkeypatch.setattr(index_pages, "POSTINGS_AT_ONCE", 4 * at_once)
    monkeypatch.setattr(index_pages, "ENTRIES_AT_ONCE", entries)
    monkeypatch.setattr(index_pages, "RANKED_SHARES", shares)
    monkeypatch.setattr(index_pages, "EXAMINED_COST", 100)
    monkeypatch.setattr(store, "PLACE_BYTES_MAX", 2 * at_once)
    monkeypatch.setattr(store, "POSTED_MAX", 6)
    source = random.Random(step_cost)
    shard = Shard(RANKED, **options)

    def change(key=None):
        text = " ".join(some(source, WORDS, source.choice((2, 9)))) or None
        entry = {"rank": source.randrange(3), "tags": some(source, TAGS, 2), "text": text, "members": some(source, USERS, 3)}
        return shard.put(key or f"k{source.randrange(150)}", entry if source.random() < 0.9 else None)

    for number in range(150):
        change(f"k{number}")
    for _ in range(30):
        query = drawn_query(source) | {"limit": source.randint(2, 20)}
        index = source.choice(("mine", "every"))
        who = source.choice(USERS)
        last = None
        while query.get("after") != "":
            page = shard.find(query, index, who, lambda: source.random() < 0.05 and change())
            rest = ranking(shard, query, index, who, score)
            if last:
                rest = [at for at in rest if (at < last if query["reverse"] else at > last)]
            expected = rest[: query["limit"]]
            assert (keys_of(page), bool(page["next"])) == ([at[2] for at in expected], rest != expected)
            query["after"] = page["next"]
            last = expected and expected[-1]
    for key in shard.entries:
        shard.show(key, None)
    assert shard.kinds_of_keys() == set()


@pytest.mark.parametrize("query", ["pump", "PUMP*", "drain pump", "Pump, drain", "水泵"])
@pytest.mark.parametrize(("words", "name"), [("'title'", "title"), ({"title": 2, "body": 1}, "words")])
def test_an_exact_title_comes_first(words, name, query):
    articles = [(f"{query} " * 9, f"{query} " * 99), (f"{query} seal", query), (query.rstrip("*"), None)]
    assert found(words, {name: query}, articles) == [2, 0, 1]


def test_a_short_title_precedes_a_long_one_that_repeats_the_word():
    titles = ["Seal kit for the drain pump and the feed pump", "Seal kit for the drain pump", "Pump seal"]
    assert found("'title'", {"title": "pump"}, [(title, "") for title in titles]) == [2, 0, 1]


@pytest.mark.parametrize("query", ["don't", "dont", "do*"])
def test_the_weights_decide_between_a_title_and_a_body(query):
    articles = [("Signs", "Don't walk"), ("Don't walk on the grass", "Signs"), ("Signs", "Walk")]
    assert found({"title": 5, "body": 1}, {"words": query}, articles) == [1, 0]
    assert found(["title", "body"], {"words": query}, articles) == [0, 1]


def test_words_may_be_in_different_fields_and_only_the_heaviest_field_is_a_title():
    articles = [("Valve", "drain pump"), ("Pump", "the drain"), ("Pump", "")]
    assert found({"title": 5, "body": 1}, {"words": "drain pump"}, articles) == [1, 0]


def test_rows_keep_their_public_fields_if_several_are_searched():
    shard = StoredIndex(declare(ARTICLES, 'best = measure.index(words=["title", "note"], disclose=True)'))
    public = {"title": "Pump", "body": "", "tags": [], "words": "", "size": 0}
    shard.put("a", public | {"note": "leaks"})
    assert merge_pages([shard], "best", {"where": {"words": "pump leaks"}})["rows"] == [{"document": "a", "value": public}]


def test_a_client_that_began_to_page_before_the_code_was_restamped_keeps_its_order():
    old, new = shards = Shard(RANKED, format=RANKED_INDEXES), Shard(RANKED)
    for shard in shards:
        for rank, text in enumerate(["tea", "tea pie", "tea tea pie pie pie pie pie pie pie pie pie", "tea tea tea"]):
            shard.put(str(rank), {"rank": rank, "tags": [], "text": text, "members": [ANN]})
    query = {"where": {"text": "tea"}, "limit": 1}
    assert keys_of(new.find(query | {"limit": 4})) == list("0312")

    pages = [old.find(query)]
    while pages[-1]["next"]:
        pages.append(new.find(query | {"after": pages[-1]["next"]}))
    assert [key for page in pages for key in keys_of(page)] == list("3201")
    with pytest.raises(InvalidRequest, match="not a token for this query"):
        old.find(query | {"after": new.find(query)["next"]})


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("words=[]", "different fields with text"),
        ("words=['title', 'title']", "different fields with text"),
        ("words=['title', '']", "different fields with text"),
        ("words={'title': 0}, ranked=True", "integer weights from 1 to 100"),
        ("words={'title': 101}, ranked=True", "integer weights from 1 to 100"),
        ("words={'title': 0.5}, ranked=True", "integer weights from 1 to 100"),
        ("words={'title': 5, 'body': 1}", "no effect without ranked=True"),
        ("words=['title', 'size']", "needs a string"),
        ("words=['title', 'text']", "has no field text"),
        ("words=['title', 'note']", "note is not public"),
        ("words=['title', 'tags'], tags='tags'", "must be different fields"),
        ("'words', words=['title', 'body']", "no sort field or tags can have that name"),
    ],
)
def test_invalid_fields_are_rejected(options, reason):
    with pytest.raises(InvalidBundle, match=reason):
        declare(ARTICLES, f"best = measure.index({options})")


def test_stored_code_cannot_list_several_fields():
    with pytest.raises(InvalidBundle, match="write the name of a field with text"):
        Stage(RANKED.replace('words="text"', 'words=["text"]'), format=RANKED_INDEXES)


def test_a_live_page_follows_a_later_row_that_only_repeats_a_word():
    shard = Shard(RANKED)
    shard.fill(5, "tea cake cake")
    query = {"where": {"text": "tea"}, "limit": 1}
    assert keys_of(shard.find(query)) == [f"{ANN}0"]

    better = {"rank": 4, "tags": [], "text": "tea tea cake", "members": [ANN]}
    assert not shard.wakes("mine", shard.put("hidden", better | {"members": [BEN]}))
    assert shard.wakes("mine", shard.put(f"{ANN}4", better))
    assert keys_of(shard.find(query)) == [f"{ANN}4"]


@pytest.mark.parametrize("text", ["tea", "tea cake", "te*"])
def test_a_first_page_examines_few_of_many_equal_matches(text, monkeypatch):
    monkeypatch.setattr(index_pages, "ROWS_AT_ONCE", 16)
    shard = Shard(RANKED)
    shard.fill(600, "tea cake pie")
    shard.put("best", {"rank": 999, "tags": [], "text": "tea tea cake", "members": [ANN]})
    assert keys_of(shard.find({"where": {"text": text}, "limit": 2})) == ["best", f"{ANN}0"]
    assert len(shard.read._examined) < 60


@pytest.mark.parametrize("source", [SOURCE, RANKED], ids=["unranked", "ranked"])
@pytest.mark.parametrize("text", ["tea", "tea cake", "p*"])
def test_the_work_of_a_turn_does_not_grow_with_the_shard(source, text, monkeypatch):
    """Only others have tea, and the caller's rows share their shortened place. Work is counted in executed lines."""
    monkeypatch.setattr(index_pages, "STEP_COST", 1)
    monkeypatch.setattr(index_pages, "ROWS_AT_ONCE", 8)
    monkeypatch.setattr(index_pages, "POSTINGS_AT_ONCE", 8)
    monkeypatch.setattr(index_pages, "ENTRIES_AT_ONCE", 8)
    monkeypatch.setattr(store, "PLACE_BYTES_MAX", 1)

    def longest_turn(count):
        shard = Shard(source)
        shard.fill(count, "pie")
        shard.fill(count, "tea cake", BEN)
        lines = [0]

        def trace(*_):
            lines[-1] += 1
            return trace

        previous = sys.gettrace()
        sys.settrace(trace)
        try:
            shard.page("mine", json.dumps({"where": {"text": text}, "limit": 2}).encode(), ANN, lambda: lines.append(0))
        finally:
            sys.settrace(previous)
        return max(lines)

    assert longest_turn(320) <= 1.2 * longest_turn(40)


def test_the_pages_of_shards_merge_by_score_and_then_by_a_decimal():
    aggregate = declare("price: Decimal; text: str", 'best = measure.index("price", words="text", ranked=True)')
    shards = [StoredIndex(aggregate), StoredIndex(aggregate)]
    offers = {"a": ("10", "tea tea"), "b": ("9.5", "tea pie"), "c": ("10", "tea pie"), "d": ("9.5", "tea tea")}
    for number, (key, (price, text)) in enumerate(offers.items()):
        shards[number % 2].put(key, {"price": price, "text": text})

    query = {"where": {"text": "tea"}, "limit": 3}
    first = merge_pages(shards, "best", query)
    assert keys_of(first) + keys_of(merge_pages(shards, "best", query | {"after": first["next"]})) == list("dabc")

    mark, _, *sort_key = json.loads(base64.urlsafe_b64decode(first["next"] + "=="))
    for forged in [mark, *sort_key], [mark, "best", *sort_key], [mark, None, *sort_key]:
        with pytest.raises(InvalidRequest, match="not a token for this query"):
            merge_pages(shards, "best", query | {"after": base64.urlsafe_b64encode(json.dumps(forged).encode()).decode()})


@pytest.mark.parametrize(
    ("query", "better", "worse"),
    [
        ("cafe", "Café café noir", "café thé noir"),
        ("dont", "don't", "don't stop me now"),
        ("東京", "東京と東京", "東京と大阪"),
        ("ไทย", "ไทยไทย", "ไทยลาว"),
    ],
)
def test_repetition_and_brevity_count_in_every_script(query, better, worse):
    search = SearchFields("text", "tags")

    def score_in(text):
        return score_of(*weigh(search, {"text": text, "tags": ["a"]}), search.patterns({"text": query}), title_pattern(query))

    assert score_in(better) > score_in(worse) > 0


@pytest.mark.parametrize(
    ("source", "reason"),
    [
        (RANKED.replace("ranked=True", "ranked=1"), "True or False"),
        (RANKED.replace('words="text", ', ""), "needs `words`"),
    ],
    ids=["no bool", "no words"],
)
def test_an_invalid_declaration_is_rejected(source, reason):
    with pytest.raises(InvalidBundle, match=reason):
        Stage(source)


def test_only_a_ranked_index_gets_a_new_id():
    sources = SOURCE, RANKED.replace("ranked=True", "ranked=False"), RANKED
    plain, unranked, ranked = (Stage(each).program.aggregates["Notes"].indexes["mine"].id for each in sources)
    assert plain == unranked != ranked


def test_a_search_is_ranked_by_its_words_although_it_also_has_tags():
    shard = StoredIndex(
        declare(
            "text: str; tags: list[str]; size: int", 'found = measure.index("size", words="text", tags="tags", ranked=True)'
        )
    )
    for size, text in enumerate(["red hat", "red red red", "red red"]):
        shard.put(str(size), {"text": text, "tags": ["a"], "size": size})
    assert keys_of(merge_pages([shard], "found", {"where": {"text": "red", "tags": ["a"]}})) == ["1", "2", "0"]
