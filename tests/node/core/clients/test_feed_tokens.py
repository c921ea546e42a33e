"""Tests that a feed's token carries the cursor of every shard from one page to the next."""

import base64
import random

import msgspec
import pytest

from cluster.errors import InvalidRequest
from cluster.node.core.clients import feeds
from cluster.node.core.clients.feeds import MergedChanges, Token, mark_of
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Shard, bootstrap
from cluster.shard.reads.changes import ChangePage, Cursor

MARK, SHARDS = mark_of(b"cluster", "score", "Board"), bootstrap(["n1"], 3, 1).shards[1:]


def test_shards_are_visited_in_turns_and_there_is_more_until_a_whole_pass_has_none(monkeypatch):
    monkeypatch.setattr(feeds, "SHARDS_AT_ONCE", 2)
    after, pages = "", []
    for page in range(1, 5):
        merged = MergedChanges(MARK, after, SHARDS)
        for shard, _ in merged.asked:
            more = (page, shard.shard) == (1, 1)
            merged.absorb(msgspec.json.encode(ChangePage(shard.end, Cursor(index=page), more, [shard.shard])))
        result = merged.result()
        after, asked = result["after"], {shard.shard: msgspec.json.decode(cursor)[1] for shard, cursor in merged.asked}
        assert msgspec.json.encode(result["changes"]) == msgspec.json.encode(list(asked))
        pages.append((asked, result["more"]))

    assert pages == [({1: 0, 2: 0}, True), ({3: 0}, True), ({1: 1, 2: 1}, True), ({1: 3, 2: 3, 3: 2}, False)]


@pytest.mark.parametrize("seed", range(30))
def test_a_feed_that_has_no_more_lacks_nothing_wherever_its_consumer_paused(monkeypatch, seed):
    source = random.Random(seed)
    monkeypatch.setattr(feeds, "SHARDS_AT_ONCE", source.randint(1, 2))
    monkeypatch.setattr(feeds, "REVISITED_BYTES_MAX", source.choice([0, 4, 100]))
    written = {shard.end: [] for shard in SHARDS}
    after, delivered, more = "", [], True
    for number in range(100, 140):
        if number < 130 and source.random() < 0.5:
            written[source.choice(SHARDS).end].append(number)
        merged = MergedChanges(MARK, after, SHARDS)
        for shard, cursor in source.sample(merged.asked, len(merged.asked)):
            log = written[shard.end]
            unread = log[msgspec.json.decode(cursor)[1] :]
            merged.absorb(msgspec.json.encode(ChangePage(shard.end, Cursor(index=len(log)), False, unread)))

        result = merged.result()
        after, more = result["after"], result["more"]
        changes = msgspec.json.decode(msgspec.json.encode(result["changes"]))
        revisited = [each for shard, _ in merged.asked[: -feeds.SHARDS_AT_ONCE] for each in written[shard.end]]
        assert 3 * len(set(changes) & set(revisited)) <= feeds.REVISITED_BYTES_MAX
        delivered += changes
        assert more or sorted(delivered) == sorted(each for log in written.values() for each in log)
    assert len(delivered) == sum(map(len, written.values()))


@pytest.mark.parametrize("seed", range(30))
def test_a_pass_skips_no_hash_although_gateways_learn_of_splits_at_different_times(monkeypatch, seed):
    source = random.Random(seed)
    monkeypatch.setattr(feeds, "SHARDS_AT_ONCE", source.randint(1, 3))
    splits = source.sample(range(1, 20), 8)
    after, more, unread = "", True, set(range(20))
    while more:
        ends = [*sorted(splits[: source.randint(0, len(splits))]), HASH_SPACE]
        merged = MergedChanges(MARK, after, [Shard(1, start, end, 1, ()) for start, end in zip([0, *ends], ends, strict=False)])
        if any(shard.start < at < shard.end for shard, _ in merged.asked for at in splits):
            continue  # a shard that has split rejects the query
        for shard, _ in merged.asked:
            unread = {each for each in unread if not shard.start <= each < shard.end}
            merged.absorb(msgspec.json.encode(ChangePage(shard.end, Cursor(), False, [])))
        after, more = merged.result()["after"], merged.result()["more"]
    assert not unread


def test_a_token_must_be_of_this_feed_and_short_and_have_its_ranges_in_order(monkeypatch):
    def encode(mark, *ends):
        return base64.urlsafe_b64encode(
            msgspec.msgpack.encode(Token(mark, 0, False, [(end, Cursor()) for end in ends]))
        ).decode()

    valid = encode(MARK, 1, 2, HASH_SPACE)
    monkeypatch.setattr(feeds, "TOKEN_BYTES_MAX", len(valid))
    MergedChanges(MARK, valid, SHARDS)
    foreign = encode(mark_of(b"other", "score", "Board"), HASH_SPACE)
    for token in (foreign, encode(MARK, 2, 1, HASH_SPACE), encode(MARK, 1, 2, 3, HASH_SPACE)):
        with pytest.raises(InvalidRequest):
            MergedChanges(MARK, token, SHARDS)
