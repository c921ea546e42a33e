"""Tests that a node's stored indexes stay exact through corruption, splits and deployments."""

import pytest

from cluster.documents.deploy import bundle
from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.shard.indexes import build_size, indexer
from cluster.shard.map.hashing import key_hash
from cluster.shard.persistence import split_data
from cluster.shard.reads.outdated import OutdatedDocuments
from cluster.shard.storage.engine import Family
from tests.node.core.clients.feed_cluster import KEYS, SCORE, SOURCE, Follower, put, save_all, started
from tests.shard.indexes.stored import StoredIndex, declare, merge_pages

SHARD, CHILD = ShardId(1), ShardId(2)
NUMBERS = {key: number for number, key in enumerate(KEYS, 1)}
BY_HASH = sorted(KEYS, key=lambda key: key_hash("score", key))
MIDDLE = key_hash("score", BY_HASH[4])
FAILING = 99
"""The number for which the export of `FRAGILE` fails."""
FRAGILE = SOURCE.read_text().replace("self.number % 2 else", f"1 // (self.number - {FAILING}) else")


@pytest.fixture(autouse=True)
def _slices_are_small(monkeypatch):
    monkeypatch.setattr(indexer, "SLICE_BYTES", 1)
    monkeypatch.setattr(split_data, "SLICE_BYTES", 1)


def check(client, numbers):
    """Compare the measures, a page and the feed with the numbers of all documents."""
    counted = {key: number for key, number in numbers.items() if number != FAILING}
    ranked = sorted(counted, key=lambda key: (counted[key], key))
    total = client.result(Kind.QUERY, "", "Scores", b"", **SCORE)
    assert (total["documents"], total["left_out"]) == (len(counted), len(numbers) - len(counted))
    assert (total["value"]["total"], total["value"]["numbers"]) == (sum(counted.values()), counted)
    assert [each["document"] for each in total["value"]["best"]] == ranked[:-3:-1]

    page = client.result(Kind.QUERY, "", "Scores.ranked", {}, **SCORE)
    assert ([row["document"] for row in page["rows"]], page["left_out"]) == (ranked, total["left_out"])
    follower = Follower(client)
    assert (follower.catch_up(), sorted(follower.delivered)) == (counted, sorted(counted))


def indexed():
    world, client = started(shards=1, nodes=1)
    check(client, NUMBERS)
    save_all(client.node)
    return world, client


def corrupt(node, kind):
    """Corrupt all values of one kind in the index of the space, or the progress of its build."""
    indexes = node.core.replicas[SHARD].cache.indexer
    prefix = indexes._root._prefix + b"\0" if kind == "progress" else indexes.store("score")._prefix + kind.encode()
    pairs = list(node.engine.scan(Family.WAITS, prefix, prefix + b"\xff"))
    assert pairs
    node.core.replicas[SHARD].reader.totals.forget_groups()
    for key, value in pairs:
        node.engine.corrupt(Family.WAITS, key, value + b"!")


@pytest.mark.parametrize(
    ("kind", "finder"),
    [*((each, "query") for each in "EFGNT"), *((each, "write") for each in "EGKN"), ("progress", "restart")],
)
def test_a_corrupt_index_is_rebuilt(kind, finder):
    world, client = indexed()
    corrupt(client.node, kind)
    changed = {"k0": 20, "k1": 21, "new": 22} if finder == "write" else {}
    for key, number in changed.items():
        put(client, key, number)
    if finder == "restart":
        world.restart_all(lose_unsynced=False)
        client = world.client()

    check(client, NUMBERS | changed)
    replica = client.node.core.replicas[SHARD]
    assert (replica.cache.indexer.failures, bool(replica.health.damaged)) == (1, False)


def test_a_build_knows_its_total_before_it_ends(monkeypatch):
    _, client = indexed()
    monkeypatch.setattr(build_size, "COUNTED_PER_BUILT", 3)
    advance, seen = build_size.BuildSize.advance, []

    def observe(size, *arguments):
        advance(size, *arguments)
        seen.append((size.done, size.total))

    monkeypatch.setattr(build_size.BuildSize, "advance", observe)
    corrupt(client.node, "N")
    check(client, NUMBERS)
    count = len(KEYS)
    assert seen[:count] == [(done, count if 1 + 3 * done > count else None) for done in range(1, count + 1)]
    assert not client.node.core.replicas[SHARD].cache.indexer.sizes


@pytest.mark.slow
@pytest.mark.parametrize("index", ["complete", "unbuilt", "corrupt"])
@pytest.mark.parametrize("is_staged", [True, False])
def test_each_document_counts_once_before_and_after_the_cleanup_of_a_split(is_staged, index, monkeypatch):
    world, client = started(shards=1, nodes=1) if index == "unbuilt" else indexed()
    client.deploy("score", bundle.from_source(FRAGILE).encode())
    changed = {BY_HASH[0]: FAILING, BY_HASH[1]: 30, BY_HASH[-2]: 31, BY_HASH[-1]: FAILING}
    for key, number in changed.items():
        put(client, key, number)
    if index == "corrupt":
        corrupt(client.node, "E")

    with monkeypatch.context() as patch:
        patch.setattr(split_data.SplitCleanup, "step", lambda *_: False)
        if not is_staged:  # the parent's index learns only of its new range, as on a node that does not host the child
            patch.setattr(indexer.Indexer, "_segment", lambda *_: 0)
            patch.setattr(indexer.Indexer, "finish_split", lambda *_: None)
        world.tell_system("split", {"shard": SHARD, "at": MIDDLE})
        world.run_until(lambda: CHILD in client.node.core.replicas)
        if index == "complete":
            assert [client.node.core.replicas[each].cache.indexer.require("score") for each in (SHARD, CHILD)] == [
                is_staged
            ] * 2
        check(client, NUMBERS | changed)
        world.restart_all(lose_unsynced=False)
        check(client := world.client(), NUMBERS | changed)

    parent = client.node.core.replicas[SHARD]
    assert parent.stored.leaving is not None
    world.run_until(lambda: parent.stored.leaving is None)
    check(client, NUMBERS | changed)
    assert {key for _, key, _ in parent.cache.indexer.store("score").changes(0, "")} == set(BY_HASH[:4])


@pytest.mark.parametrize("added", ['index(of="owner")', 'sum("number")', "count()"])
def test_an_added_index_or_sum_withholds_no_document_from_other_queries(added, monkeypatch):
    monkeypatch.setattr(OutdatedDocuments, "upgrade", lambda _: None)
    _, client = indexed()
    client.deploy("score", bundle.from_source(f"{SOURCE.read_text()}    added = measure.{added}\n").encode())
    check(client, NUMBERS)


def test_widely_shared_documents_cost_the_lists_of_others_nothing():
    shard = StoredIndex(declare("members: list[Principal]", 'mine = measure.index(of="members")'))
    shard.put("own", {"members": ["ann@acme"]})
    for key in range(20):
        shard.put(str(key), {"members": [f"u{number}@a" for number in range(500)]})
    assert [row["document"] for row in merge_pages([shard], "mine", {}, "ann@acme")["rows"]] == ["own"]
    assert len(shard.read._examined) == 1
