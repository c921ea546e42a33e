"""Tests for the read of one page of an index: which documents it includes, and how much it reads for them."""

import json
from collections import Counter

import pytest

from cluster.ids import DocumentId
from cluster.shard.indexes.store import IndexStore
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.reads import index_pages
from cluster.shard.reads.index_pages import PageRead
from cluster.shard.storage.engine import Batch
from tests.documents.views.searched_notes import ANN, BEN, SOURCE, Shard

RANKED = SOURCE.replace("disclose=True", "ranked=True, disclose=True")


@pytest.fixture
def reads(monkeypatch):
    """The numbers of rows, postings and entries that are read from the store."""
    reads = Counter()

    def count_chunks(name):
        def counted(*arguments, **options):
            for chunk in read(*arguments, **options):
                reads[name] += len(chunk)
                yield chunk

        read = getattr(IndexStore, name)
        monkeypatch.setattr(IndexStore, name, counted)

    def count_entry(store, *arguments):
        reads["entries"] += 1
        return encoded_entry(store, *arguments)

    encoded_entry = IndexStore.encoded_entry
    monkeypatch.setattr(IndexStore, "encoded_entry", count_entry)
    count_chunks("rows")
    count_chunks("postings")
    for name, value in ("ROWS_AT_ONCE", 8), ("POSTINGS_AT_ONCE", 8), ("ENTRIES_AT_ONCE", 4):
        monkeypatch.setattr(index_pages, name, value)
    return reads


def put(shard, rank, text):
    shard.put(f"k{rank}", {"rank": rank, "tags": [], "text": text, "members": [ANN]})


def find(shard, text, **query):
    """Return the ranks on the first page of a search."""
    return [row["value"]["rank"] for row in shard.find({"where": {"text": text}, **query})["rows"]]


@pytest.mark.parametrize(
    ("is_stale", "is_included", "end", "count"),
    [(False, True, HASH_SPACE, 1), (True, True, HASH_SPACE, 0), (False, False, HASH_SPACE, 0), (False, True, 0, 0)],
    ids=["listed", "withheld", "masked", "moved"],
)
def test_a_page_omits_withheld_masked_and_moved_documents(is_stale, is_included, end, count):
    shard = Shard()
    put(shard, 0, "tea")
    batch = Batch()
    shard.indexer.amend(batch, DocumentId("items", "k0"), is_stale=is_stale)
    shard.engine.write(batch)

    order = shard.aggregate.indexes["plain"]
    end = end or shard.store.entry("k0").segment
    page = PageRead(shard.store, order, order.range(b"{}", ANN), lambda outline: is_included, end).advance()
    assert len(json.loads(page)[2]) == count


@pytest.mark.parametrize("reverse", [False, True])
def test_a_plain_page_reads_only_one_row_more_than_it_returns(reverse, reads):
    shard = Shard()
    shard.fill(12, "tea")
    reads.clear()
    shard.find({"limit": 2, "reverse": reverse}, "plain")
    assert reads == {"rows": 3, "entries": 3}


def test_a_search_for_a_common_word_reads_no_more_than_its_first_rows(reads):
    shard = Shard()
    shard.fill(30, "tea")
    reads.clear()
    assert find(shard, "tea", limit=2) == [0, 1]
    assert reads == {"rows": 8, "entries": 4}


def test_a_caller_with_few_documents_reads_no_postings(reads):
    shard = Shard()
    shard.fill(7, "pie")
    shard.fill(20, "tea", BEN)
    reads.clear()
    assert find(shard, "tea") == []
    assert reads == {"rows": 7, "entries": 7}


@pytest.mark.parametrize("source", [SOURCE, RANKED], ids=["unranked", "ranked"])
def test_a_search_for_a_rare_word_skips_the_other_rows(source, reads):
    shard = Shard(source)
    shard.fill(30, "pie")
    put(shard, 99, "green tea")
    reads.clear()
    assert find(shard, "tea") == [99]
    assert reads == {"rows": 8, "postings": 1, "entries": 5}


@pytest.mark.parametrize(
    ("source", "shares"), [(SOURCE, "LOOKUP_SHARES"), (RANKED, "RANKED_SHARES")], ids=["unranked", "ranked"]
)
def test_the_postings_of_others_cost_only_a_share_of_the_scan(source, shares, reads, monkeypatch):
    monkeypatch.setattr(index_pages, shares, 0.25)
    shard = Shard(source)
    shard.fill(16, "pie")
    shard.fill(60, "tea", BEN)
    reads.clear()
    assert find(shard, "tea") == []
    assert (reads["entries"], 0 < reads["postings"] <= 32) == (16, True)


@pytest.mark.parametrize("reverse", [False, True])
def test_a_ranked_page_finds_the_first_rows_of_a_lower_level_that_the_scan_has_passed(reverse, reads):
    """Two thirds of the rows score low. The scan passes many of them while it looks for the few best."""
    shard = Shard(RANKED)
    ranks = list(range(72))[:: -1 if reverse else 1]
    for place, rank in enumerate(ranks):
        put(shard, rank, "tea tea" if place >= 60 and place % 2 else "tea pie")
    best = ranks[61::2]
    reads.clear()
    assert find(shard, "tea", limit=12, reverse=reverse) == best + ranks[:6]
    assert reads["entries"] < 30


def test_a_step_ends_early_if_the_entries_are_large(monkeypatch):
    monkeypatch.setattr(index_pages, "STEP_COST", 10 * index_pages.ENTRY_COST)
    monkeypatch.setattr(index_pages, "EXAMINED_COST", index_pages.ENTRY_COST)
    monkeypatch.setattr(index_pages, "BYTES_PER_COST", 32)
    steps = []
    for text in "tea", " ".join(f"{number}{'x' * 30}" for number in range(100)):
        shard = Shard()
        shard.fill(4, text)
        shard.find({}, "plain")
        steps.append(shard.steps)
    assert steps[0] == 1 < steps[1]


@pytest.mark.parametrize("reverse", [False, True])
def test_changed_rows_are_examined_once_and_do_not_end_a_lower_level_early(reverse, reads, monkeypatch):
    def change_once():
        while changed:
            put(shard, changed.pop(), "tea cake")

    monkeypatch.setattr(index_pages, "STEP_COST", 1)
    monkeypatch.setattr(index_pages, "RANKED_SHARES", 99)
    shard = Shard(RANKED)
    ranks = list(range(60))[:: -1 if reverse else 1]
    for place, rank in enumerate(ranks):
        put(shard, rank, "tea tea" if place >= 30 else "tea pie")
    changed = ranks[20:28]
    reads.clear()
    page = shard.find({"where": {"text": "tea"}, "limit": 38, "reverse": reverse}, between_steps=change_once)
    assert [row["value"]["rank"] for row in page["rows"]] == ranks[30:] + ranks[:8]
    assert reads["entries"] <= len(ranks)
