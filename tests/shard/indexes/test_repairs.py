"""Tests for indexes that are corrupt, or that have lost all their documents."""

import pytest

from cluster.errors import StorageDamaged, Unavailable
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId, ShardId
from cluster.shard.map.hashing import key_hash
from cluster.shard.reads import totals
from cluster.shard.storage.engine import Batch, Family
from tests.node.core.clients.feed_cluster import KEYS, SCORE, started

SHARD = ShardId(1)


def indexed():
    world, client = started(shards=1, nodes=1)
    client.result(Kind.QUERY, "", "Scores", b"", **SCORE)
    return world, client, client.node.core.replicas[SHARD]


def stored(client, replica):
    prefix = replica.cache.indexer.store("score")._prefix
    return list(client.node.engine.scan(Family.WAITS, prefix, prefix + b"\xff"))


def corrupt(client, replica):
    for key, value in stored(client, replica):
        client.node.engine.corrupt(Family.WAITS, key, value + b"!")


def test_only_corruption_after_a_rebuild_damages_the_replica():
    _, client, replica = indexed()
    indexer, batch, document = replica.cache.indexer, Batch(), DocumentId("score", KEYS[0])
    corrupt(client, replica)
    indexer.note_damage()  # a query finds the corruption, and then a split does
    indexer.amend(batch, document)
    assert indexer.failures == 1
    client.node.engine.write(batch)
    assert client.result(Kind.QUERY, "", "Scores", b"", **SCORE)["documents"] == len(KEYS)

    corrupt(client, replica)
    indexer.amend(Batch(), document)
    with pytest.raises(StorageDamaged, match="even after a rebuild"):
        indexer.build(Batch())


def test_a_query_does_not_poll_forever_for_a_rebuild_that_cannot_run():
    _, _, replica = indexed()
    queries, space = replica.reader.totals, replica.services.metadata.space("score")
    query = Operation(0, Kind.QUERY, "score", "", "ann@acme")
    replica.cache.indexer.note_damage()  # a write finds corruption, and the disk is too full for a build

    def poll():
        for _ in range(totals.BUILD_TURNS_MAX + 2):
            assert not queries._is_ready(queries._state_of(space), query)
            queries.advance(0.0, Batch())

    with pytest.raises(Unavailable, match="being built"):
        poll()


def test_a_split_that_moves_all_documents_leaves_no_key_of_their_space():
    """The parent takes no part in a later deletion of the space."""
    world, client, parent = indexed()
    world.tell_system("split", {"shard": SHARD, "at": min(key_hash("score", key) for key in KEYS)})
    world.run_until(lambda: SHARD + 1 in client.node.core.replicas and parent.stored.leaving is None)
    assert stored(client, parent) == []
