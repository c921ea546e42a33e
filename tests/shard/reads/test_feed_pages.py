"""Tests for the pages of one shard's feed: what consumers receive, what a leader's pins save, and what a public feed hides."""

import json
from types import SimpleNamespace

import pytest

from cluster.errors import HistoryTrimmed
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.reads import changes
from cluster.shard.reads.changes import Cursor, Feed, PublicFeed
from tests.seeds import chance
from tests.shard.indexes.stored import StoredIndex, declare

ONE, TWO = {"size": 1}, {"size": 2}


class Shard(StoredIndex):
    """An index with a leader's feed, which begins after the given pairs of a key and a value were indexed."""

    def __init__(self, kind, *earlier):
        super().__init__(declare("size: int", "sizes = measure.index('size')"))
        for key, value in earlier:
            self.put(key, value)
        self.feed = kind("Market", self.aggregate, self.position)

    def change(self, key, value, first_change=None):
        self.feed.note(*self.put(key, value), self.position if first_change is None else first_change)

    def follow(self, cursor, end=HASH_SPACE, fork=0):
        """Return the page after a cursor, and its pairs of a key and a value."""
        basis = self.feed.basis(0, self.store.census(end), [])
        self.feed.check(cursor, basis)
        page = self.feed.read(self.store, cursor.resume_position(basis, self.position, 0), self.position, end, fork)
        return page, [tuple(json.loads(bytes(each)).values()) for each in page.changes]


@pytest.mark.parametrize("kind", [Feed, PublicFeed])
@pytest.mark.parametrize("page_bytes", [1, changes.PAGE_BYTES])
def test_consumers_converge_and_receive_only_documents_whose_value_has_changed(kind, page_bytes, monkeypatch):
    monkeypatch.setattr(changes, "PAGE_BYTES", page_bytes)
    source, shard, values, published = chance(), Shard(kind), {}, set()
    consumers = [SimpleNamespace(cursor=Cursor(), copy={}, owed=set()) for _ in range(3)]
    for _ in range(80):
        key, value = source.choice("abcde"), source.choice((None, None, ONE, TWO))
        shard.change(key, value)
        for consumer in consumers if values.get(key, "new") != value else ():
            consumer.owed.add(key)
        values[key] = value
        published |= {key} if value else set()

        consumer = source.choice(consumers)
        page, pairs = shard.follow(consumer.cursor)
        consumer.cursor = page.cursor
        for key, value in pairs:
            assert (key in consumer.owed, value, kind is Feed or key in published) == (True, values[key], True)
            consumer.owed.remove(key)
            consumer.copy[key] = value
        if not page.more:
            assert {key: consumer.copy.get(key) for key in values} == values


@pytest.mark.parametrize(("first_change", "keys"), [(2, "ba"), (3, "ab")])
def test_only_changes_after_the_start_of_the_feed_are_pinned(first_change, keys):
    shard = Shard(Feed, ("a", ONE), ("b", ONE))
    shard.change("a", ONE, first_change)
    assert "".join(key for key, _ in shard.follow(Cursor())[1]) == keys


def test_the_oldest_pin_is_dropped_at_the_limit_and_a_purge_drops_its_own(monkeypatch):
    monkeypatch.setattr(changes, "REMEMBERED_MAX", 2)
    shard = Shard(Feed, *[(key, ONE) for key in "abc"])
    for key, repeated in ("a", []), ("b", []), ("c", [("a", ONE)]):
        shard.change(key, ONE)
        assert shard.follow(Cursor(0, 4))[1] == repeated

    shard.feed.note(*shard.show("b", None), shard.position)
    shard.change("c", ONE)
    assert [key for key, _ in shard.follow(Cursor())[1]] == ["c", "a"]


@pytest.mark.parametrize(
    ("first", "fork", "cursor", "count"),
    [(ONE, 0, Cursor(0, 5, "a", 5), 1), (None, 0, Cursor(0, 5, "b", 5), 1), (ONE, 5, Cursor(0, 6, "", 5), 3)],
)
def test_a_page_ends_within_an_entry_only_after_a_delivered_document_and_never_at_a_fork(
    first, fork, cursor, count, monkeypatch
):
    monkeypatch.setattr(changes, "PAGE_BYTES", 1)
    shard = Shard(Feed)
    for key, value in ("a", first), ("b", ONE), ("c", ONE):
        shard.position = 4
        shard.put(key, value)
    page, pairs = shard.follow(Cursor(), fork=fork)
    assert (page.cursor, len(pairs), page.more) == (cursor, count, cursor.index == 5)


def test_a_feed_omits_old_absences_and_moved_documents_and_keeps_a_cursor_that_is_ahead():
    shard = Shard(Feed, ("a", None), ("b", None), ("c", ONE))
    assert shard.follow(Cursor(0, 1, "", 1))[1] == [("b", None), ("c", ONE)]
    assert shard.follow(Cursor(), end=0)[1] == []
    assert [shard.follow(Cursor(0, index, "k"))[0].cursor for index in (3, 4)] == [Cursor(0, 4), Cursor(0, 4, "k")]


@pytest.mark.parametrize(("first_change", "safe"), [(None, 2), (0, 3), (2, 3)])
def test_a_public_feed_rejects_cursors_before_a_removal_that_it_may_not_have_seen(first_change, safe):
    shard = Shard(PublicFeed, ("a", None), ("b", ONE))
    with pytest.raises(HistoryTrimmed):
        shard.follow(Cursor(0, 1))

    shard.change("a", None, first_change)
    with pytest.raises(HistoryTrimmed):
        shard.follow(Cursor(0, safe - 1))
    assert "a" not in dict(shard.follow(Cursor(0, safe))[1])
    assert shard.follow(Cursor())[1] == [("b", ONE)]


def test_a_public_feed_rejects_cursors_before_a_removal_that_it_has_forgotten(monkeypatch):
    monkeypatch.setattr(changes, "REMEMBERED_MAX", 1)
    shard = Shard(PublicFeed, ("a", ONE), ("b", ONE), ("c", ONE))
    for key, value in ("c", None), ("c", TWO), ("a", None):
        shard.change(key, value)
    assert shard.follow(Cursor(0, 4))[1] == [("c", TWO), ("a", None)]
    assert shard.follow(Cursor())[1] == [("b", ONE), ("c", TWO)]

    shard.change("b", None)
    with pytest.raises(HistoryTrimmed):
        shard.follow(Cursor(0, 6))
    assert shard.follow(Cursor(0, 7))[1] == [("b", None)]


def test_a_public_feed_rejects_cursors_before_a_change_at_its_start_that_may_have_been_a_removal():
    shard = Shard(PublicFeed, ("b", ONE), ("a", None))
    shard.change("a", None)
    with pytest.raises(HistoryTrimmed):
        shard.follow(Cursor(0, 2))
    assert shard.follow(Cursor(0, 3))[1] == []


def test_a_new_declaration_drops_the_pins():
    shard = Shard(Feed, ("a", ONE), ("b", ONE))
    shard.change("a", ONE)
    shard.feed.adopt(shard.aggregate)
    assert shard.follow(Cursor())[1] == [("b", ONE), ("a", ONE)]


@pytest.mark.parametrize(
    ("kind", "fields", "measures", "rewinds"),
    [
        (Feed, "size: int", "total = measure.sum('size')", False),
        (Feed, "size: int = field.private()", "total = measure.count()", True),
        (PublicFeed, "size: int", "sizes = measure.index('size'); total = measure.sum('size')", False),
        (PublicFeed, "size: int; more: int = 0", "others = measure.index('more')", True),
    ],
)
def test_cursors_rewind_when_new_code_masks_the_stored_values(kind, fields, measures, rewinds):
    shard = Shard(kind, ("a", ONE))
    census = shard.store.census(HASH_SPACE)
    before = shard.feed.basis(0, census, [])
    shard.feed.adopt(declare(fields, measures))
    assert (shard.feed.basis(0, census, []) != before) == rewinds


@pytest.mark.parametrize(("spare_bytes", "count"), [(0, 1), (1, 2)])
def test_a_page_ends_once_its_entries_have_reached_the_limit(spare_bytes, count, monkeypatch):
    shard = Shard(Feed, *[(key, ONE) for key in "abc"])
    monkeypatch.setattr(changes, "PAGE_BYTES", len(shard.store.encoded_entry(shard.store.entry("a").number)) + spare_bytes)
    assert len(shard.follow(Cursor())[1]) == count
