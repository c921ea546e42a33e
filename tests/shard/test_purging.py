"""Tests for the steps with which a leader purges a deleted space, and a replica then truncates its log."""

from itertools import islice

import pytest

from cluster.foundation.session.operations import Kind
from cluster.shard import purging
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.purging import PAUSE_MS, RETRY_MS, Proposer, Sweeper
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from tests.node.core.tally import BUNDLE
from tests.node.core.world import tallies
from tests.shard.parts import SHARD
from tests.shard.persistence.disk import name


@pytest.mark.parametrize("deleted", ["tally", "other"])
def test_a_purge_skips_other_spaces_waits_for_held_documents_and_proposes_one_page_at_a_time(deleted, monkeypatch):
    monkeypatch.setattr(purging, "AT_ONCE", 2)
    world, client = tallies(*"abc", nodes=1, shards=1)
    client.deploy("other", BUNDLE)
    client.result(Kind.CREATE, "a", space="other")
    client.result(Kind.WATCH, "a")
    replica, spaces = client.node.core.replicas[SHARD], frozenset([deleted])
    replica.services.metadata.deleted, last = spaces, replica.raft.last_index
    replica.cache.unready.hold(name("b"), doubted=False)

    job = Proposer(replica, ReadyBuilder(), lambda: world.now_ms, lambda: world.wall_ms).purge_spaces(spaces)
    pauses = list(islice(job, 4))
    if deleted == "tally":
        assert (pauses, replica.raft.last_index, len(replica.fanout)) == ([PAUSE_MS, 0.0, RETRY_MS, RETRY_MS], last, 0)
        replica.cache.unready.release_all()
    else:
        assert (pauses, len(replica.fanout)) == ([PAUSE_MS] * 4, 1)

    assert (list(islice(job, 3)), replica.raft.last_index) == ([PAUSE_MS] * 3, last + 1), "the entry is not applied yet"
    replica.request_tracker.stop_leading(ReadyBuilder())
    assert list(job) == []


def test_the_log_is_scrubbed_once_its_applied_part_is_truncated():
    _, client = tallies("a", nodes=1, shards=1)
    replica, scrubbed = client.node.core.replicas[SHARD], []
    job = Sweeper(replica, ReadyBuilder(), lambda: 0.0, lambda family, *_: scrubbed.append(family)).truncate_log()
    assert (list(job), replica.log.snapshot.index, scrubbed) == ([RETRY_MS], replica.applied, [Family.LOG])


def test_all_of_a_restored_shard_is_scrubbed_after_its_log():
    _, client = tallies("a", nodes=1, shards=1)
    scrubbed = []
    sweeper = Sweeper(client.node.core.replicas[SHARD], ReadyBuilder(), lambda: 0.0, lambda *span: scrubbed.append(span))
    assert list(sweeper.drop_replayed()) == [RETRY_MS]
    assert scrubbed[1:] == [(family, prefix, keys.after_prefix(prefix)) for family, prefix in keys.shard_prefixes(SHARD)]
