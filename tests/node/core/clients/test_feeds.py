"""Tests that a feed delivers every document once and then each change, despite failures."""

from __future__ import annotations

import base64
import random
from itertools import pairwise
from pathlib import Path

import msgspec
import pytest

from cluster.documents.deploy import bundle
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId
from cluster.node.core.clients import feeds
from cluster.node.core.config import CoreConfig
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.shard.map.map import Shard
from cluster.shard.reads import changes, outdated, totals
from cluster.shard.reads.changes import ChangePage, Cursor, cursor_of
from tests.nesting import TOO_DEEP
from tests.node.core.clients.feed_cluster import KEYS, SCORE, SOURCE, Follower, asked, put, started
from tests.node.core.recoveries import recover
from tests.node.core.world import failure_of


@pytest.fixture(autouse=True)
def _pages_are_small(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each shard tells one document at a time."""
    monkeypatch.setattr(changes, "PAGE_BYTES", 1)


@pytest.mark.slow
def test_a_feed_delivers_every_document_once_and_then_its_changes() -> None:
    _, client = started()
    assert client.insist(Kind.CREATE, "idle", "", {"name": "idle"}, **SCORE).failure is None
    follower = Follower(client)
    assert follower.catch_up() == {key: number for number, key in enumerate(KEYS, 1)}
    assert sorted(follower.delivered) == KEYS, "a document that takes no part is not told"
    follower.delivered.clear()
    put(client, "k3", 70)
    put(client, "k3", 60)  # its number only rises: this changes nothing
    assert client.insist(Kind.DELETE, "k5", **SCORE).failure is None
    assert client.insist(Kind.CREATE, "later", "", {"name": "later"}, **SCORE).failure is None
    expected = {key: number for number, key in enumerate(KEYS, 1) if key != "k5"} | {"k3": 70}
    assert (follower.catch_up(), sorted(follower.delivered)) == (expected, ["k3", "k5"])
    follower.delivered.clear()
    follower.catch_up()
    assert not follower.delivered


@pytest.mark.slow
def test_documents_may_change_leave_and_return_between_pages() -> None:
    _, client = started()
    follower = Follower(client)
    for number, key in enumerate(KEYS, 100):
        follower.page()
        assert client.insist(Kind.DELETE, key, **SCORE).failure is None
        follower.page()
        put(client, key, number)
        put(client, KEYS[0], 1000 + number)
    expected = {key: number for number, key in enumerate(KEYS, 100)} | {KEYS[0]: 1107}
    assert follower.catch_up() == expected


@pytest.mark.slow
def test_changes_that_arrive_during_a_scan_are_not_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(totals, "CHANGED_AT_ONCE", 3)
    monkeypatch.setattr(changes, "PAGE_BYTES", 10_000)
    world, client = started(shards=1, nodes=1)
    follower = Follower(client)
    follower.catch_up()
    for number in range(100, 110):
        for burst in range(4):  # each is one entry, and a question comes between them
            changed = {"number": 10 * number + burst}
            client.submit_all(*[client.operation(Kind.SEND, key, "put", changed, **SCORE) for key in reversed(KEYS)])
            if not burst:
                question = client.submit(Kind.QUERY, "", "Scores", msgspec.json.encode(follower.after), **SCORE)
            world.run(1)
        world.run_until(lambda question=question: question in client.replies)
        follower.take(client.replies[question][0])
        assert follower.catch_up() == dict.fromkeys(KEYS, 10 * number + 3)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_feed_catches_up_under_steady_writes_with_all_that_preceded_it(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    source = random.Random(seed)
    monkeypatch.setattr(totals, "CHANGED_AT_ONCE", source.randint(1, 3))
    monkeypatch.setattr(changes, "PAGE_BYTES", 10_000)
    monkeypatch.setattr(changes, "REMEMBERED_MAX", source.choice([0, 100]))
    monkeypatch.setattr(feeds, "SHARDS_AT_ONCE", 1)
    world, client = started(shards=1 + seed % 2, nodes=1)
    follower = Follower(client)
    writes: dict[int, tuple[str, int]] = {}

    def write() -> None:
        number = 100 + len(writes)
        for key in source.sample(KEYS, 5):
            writes[client.submit(Kind.SEND, key, "put", {"number": number}, **SCORE)] = key, number
        world.run(1)

    def has_more() -> bool:
        question = client.submit(Kind.QUERY, "", "Scores", msgspec.json.encode(follower.after), **SCORE)
        for _ in range(100):
            write()
            if question in client.replies:
                break
        return follower.take(client.replies[question][0])

    for _ in range(6):
        write()
        acknowledged = [each for request, each in writes.items() if request in client.replies]
        assert not all(has_more() for _ in range(2)), "one pass catches up"
        assert [(key, number) for key, number in acknowledged if follower.copy.get(key, 0) < number] == []


@pytest.mark.extended
def test_a_token_is_valid_after_a_split_with_other_leaders_and_after_a_restart() -> None:
    world, client = started(shards=1)
    early, late = Follower(client), Follower(client)
    early.page()
    early.page()
    late.catch_up()
    world.tell_system("split", {"shard": 1, "at": sorted(key_hash("score", key) for key in KEYS)[4]})
    put(client, "k1", 50)
    world.run_until(lambda: all(ShardId(2) in node.core.replicas for node in world.nodes.values()))
    for name in ("n2", "n3", "n1"):  # each node stops once, so every shard gets another leader
        world.nodes[NodeId(name)].crash()
        world.run(1000)
        client = world.client("n3" if name == "n1" else "n1")
        put(client, "k2", 60 + int(name[1]))
        for follower in (early, late):
            follower.client = client
            follower.page()
        world.nodes[NodeId(name)].boot()
        world.run(1000)
    client = world.client("n1")
    assert client.insist(Kind.DELETE, "k7", **SCORE).failure is None
    expected = {key: number for number, key in enumerate(KEYS, 1) if key != "k7"} | {"k1": 50, "k2": 63}
    for follower in (early, late):
        follower.client = client
        assert follower.catch_up() == expected


@pytest.mark.slow
def test_a_shard_that_lost_what_a_consumer_has_seen_is_delivered_again() -> None:
    world, _ = started(shards=1, registry=True)
    survivor = world.nodes[NodeId("n1")]
    survivor.crash()
    world.run(1000)
    follower = Follower(world.client("n2"))
    for number in range(20):
        put(follower.client, "k3", 100 + number)
    assert follower.catch_up()["k3"] == 119
    for name in ("n2", "n3"):
        world.nodes[NodeId(name)].crash()
    survivor.boot()
    recover(world, "n2", "n3")
    follower.client = world.client("n1")
    follower.delivered.clear()
    assert follower.catch_up() == {key: number for number, key in enumerate(KEYS, 1)}
    assert sorted(follower.delivered) == KEYS


@pytest.mark.parametrize("outdated_max", [100, 2])
def test_documents_that_new_code_excludes_are_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, outdated_max: int
) -> None:
    """The new code reads nothing of what they gave before, so to it they seem unchanged."""
    monkeypatch.setattr(outdated, "OUTDATED_MAX", outdated_max)
    world, client = started(shards=1, nodes=1)
    follower = Follower(client)
    follower.catch_up()
    source = SOURCE.read_text().replace("version=1", "version=2").replace("if self.number else", "if self.number > 6 else")
    (tmp_path / "score.py").write_text(source.replace("def given", "def high").replace("Score.given", "Score.high"))
    code = bundle.from_path(tmp_path / "score.py").encode()
    world.tell_system("deploy", {"space": "score", "bundle": base64.b64encode(code).decode()})
    follower.catch_up()
    assert client.insist(Kind.DELETE, "k5", **SCORE).failure is None
    for _ in range(12):
        world.run(1000)
        follower.catch_up()
    assert follower.copy == {"k6": 7, "k7": 8}


def test_time_sliced_housekeeping_counts_as_one_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """After some of them nobody follows any more, and the next who does has all documents counted again."""
    world, client = started(shards=1, nodes=1, core=CoreConfig(apply_slice_ms=0.0))
    Follower(client).catch_up()
    at_ms: list[float] = []
    housekeep = totals.Totals.housekeep

    def note(counted: totals.Totals) -> None:
        at_ms.append(world.now_ms)
        housekeep(counted)

    monkeypatch.setattr(totals.Totals, "housekeep", note)
    world.run(10_000)
    assert len(at_ms) > 1
    assert all(later - earlier > 500 for earlier, later in pairwise(at_ms))


@pytest.mark.slow
def test_many_shards_are_queried_a_few_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(feeds, "SHARDS_AT_ONCE", 2)
    _, client = started(shards=5)
    follower = Follower(client)
    assert follower.catch_up() == {key: number for number, key in enumerate(KEYS, 1)}
    assert sorted(follower.delivered) == KEYS


def test_a_node_that_does_not_know_of_a_split_yet_loses_no_cursor(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(feeds, "SHARDS_AT_ONCE", 1)
    first, upper = Shard(ShardId(1), 0, 10, 1, ()), Shard(ShardId(2), 10, HASH_SPACE, 1, ())
    parts = [first, Shard(ShardId(2), 10, 20, 2, ()), Shard(ShardId(3), 20, HASH_SPACE, 1, ())]
    after = ""
    for number, shard in enumerate(parts, 1):
        after = page_of(after, parts, ChangePage(shard.end, Cursor(0, 100 - number), False, []))
    after = page_of(after, [first, upper], ChangePage(first.end, Cursor(0, 200), False, []))
    asked = []
    for shard in parts[1:]:
        merged = feeds.MergedChanges(b"", after, parts)
        asked += [(one.shard, cursor_of(cursor).index) for one, cursor in merged.asked]
        after = page_of(after, parts, ChangePage(shard.end, Cursor(0, 300), False, []))
    assert asked == [(2, 98), (1, 200), (2, 300), (3, 97)]


def page_of(after: str, shards: list[Shard], part: ChangePage) -> str:
    """The token behind the next page, to which one shard contributes."""
    merged = feeds.MergedChanges(b"", after, shards)
    merged.absorb(msgspec.json.encode(part))
    token = merged.result()["after"]
    assert isinstance(token, str)
    return token


@pytest.mark.slow
def test_an_invalid_feed_token_is_rejected_with_the_reason() -> None:
    _, client = started()
    follower = Follower(client)
    follower.page()
    for after in ("kw", "?", "é", follower.after[:-6], follower.after + "AAAA"):
        failure = failure_of(asked(client, after))
        assert failure.reason == "INVALID_REQUEST"
        assert "feed token" in failure.message
    unknown = failure_of(asked(client, follower.after, "Losers"))
    assert "no aggregate 'Losers'; available: Scores" in unknown.message
    _, other_client = started(cluster_id=b"another")
    other = failure_of(asked(other_client, follower.after))
    assert "another cluster" in other.message


def test_a_token_that_is_nested_deeply_is_refused() -> None:
    """The decoder raises a different error for deep nesting."""
    _, client = started(nodes=1)
    token = msgspec.msgpack.encode([b"", 0, False, [], None])[:-1] + b"\x91" * TOO_DEEP + b"\xc0"
    assert failure_of(asked(client, base64.urlsafe_b64encode(token).decode())).reason == "INVALID_REQUEST"


def test_a_token_without_all_hashes_is_refused() -> None:
    mark = feeds.mark_of(b"", "score", "Scores")
    _, client = started(shards=1)
    for ends in ((), (HASH_SPACE - 1,), (HASH_SPACE, 5), (5, HASH_SPACE + 1)):
        token = msgspec.msgpack.encode(feeds.Token(mark, 0, False, tuple((end, feeds.Cursor()) for end in ends)))
        assert failure_of(asked(client, base64.urlsafe_b64encode(token).decode())).reason == "INVALID_REQUEST"
