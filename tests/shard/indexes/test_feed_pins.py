"""Tests that pins spare a feed's consumers repeated values, and that losing a pin skips no change."""

import json

import pytest

from cluster.errors import HistoryTrimmed
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.reads import changes
from cluster.shard.reads.changes import Cursor, Feed, PublicFeed
from tests.seeds import chance
from tests.shard.indexes.stored import StoredIndex, declare

KEYS = "abcdef"


@pytest.mark.parametrize("pins_max", [0, 2, len(KEYS)])
def test_a_consumer_receives_every_change_and_repeats_only_without_a_pin(pins_max, monkeypatch):
    monkeypatch.setattr(changes, "REMEMBERED_MAX", pins_max)
    monkeypatch.setattr(changes, "PAGE_BYTES", 1)
    source, shard = chance(), StoredIndex(declare("size: int", "count = measure.count()"))
    feed, cursor = Feed("Market", shard.aggregate, 0), Cursor()
    values, undelivered, repeats = {}, set(), 0
    for _ in range(500):
        for key in source.choices(KEYS, k=source.choice((0, 0, 1, 3))):
            value, first_change = source.choice((None, {"size": 1}, {"size": 2})), shard.position + 1
            shard.position += source.randrange(3)  # the index skips some states of a document
            feed.note(*shard.put(key, value), first_change)
            if values.get(key) != value:
                undelivered.add(key)
            values[key] = value
        assert len(feed._pins) == len(feed._pinned) <= pins_max

        page = feed.read(shard.store, cursor, shard.position, HASH_SPACE, 0)
        for change in (json.loads(bytes(each)) for each in page.changes):
            assert change["value"] == values[change["document"]]
            repeats += change["document"] not in undelivered
            undelivered.discard(change["document"])
        assert page.more or not undelivered
        cursor = page.cursor
    assert bool(repeats) == (pins_max < len(KEYS))


def test_forgetting_the_second_removal_of_a_document_rejects_the_cursors_before_it(monkeypatch):
    monkeypatch.setattr(changes, "REMEMBERED_MAX", 1)
    shard = StoredIndex(declare("size: int", "sizes = measure.index('size')"))
    feed = PublicFeed("Market", shard.aggregate, 0)
    for key, value in ("a", {"size": 1}), ("b", {"size": 1}), ("a", None):
        feed.note(*shard.put(key, value), shard.position)

    shard.put("a", {"size": 2})  # a deployment can publish a document without a call of `note`
    cursor = feed.read(shard.store, Cursor(), shard.position, HASH_SPACE, 0).cursor
    for key in "a", "b":
        feed.note(*shard.put(key, None), shard.position)

    with pytest.raises(HistoryTrimmed):
        feed.check(cursor, 0)
