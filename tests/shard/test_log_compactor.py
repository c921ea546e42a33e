"""Tests for when a replica writes checkpoints, advances its replay point and truncates its log."""

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD
from cluster.raft.core import Raft
from cluster.shard.compaction import NOTHING_RETAINED, CompactionConfig
from cluster.shard.divergence import has_no_evidence
from cluster.shard.health import WELL, HealthEvent
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.persistence import cache
from cluster.shard.persistence.snapshot import ShardMetadata
from cluster.shard.replica import ShardReplica
from tests.node.core.world import tallies
from tests.shard.lone_replica import LOW, open_lone_replica
from tests.shard.persistence.disk import name

STALLED = WELL.after(HealthEvent.CODE_MISSING, "code")


@pytest.fixture
def replica():
    """A leader that has applied five entries. The checkpoint of each tally lacks one of the last two."""
    replica = open_lone_replica()
    assert (replica.applied, replica.cache.oldest_unsaved()) == (5, 4)
    return replica


def compact(replica, old=None, **config):
    """Return the replay point and the last truncated entry afterward."""
    replica.compactor.config = CompactionConfig(**config)
    replica.compactor.compact(0.0, ReadyBuilder(), old)
    return replica.stored.replay_point, replica.log.snapshot.index


@pytest.mark.parametrize(
    ("looked_at", "overdue", "cut"),
    [(96, 0, 99), (97, 0, 96), (100, 0, 99), (97, 98, 98)],
)
def test_checkpoints_are_written_ahead_of_a_truncation_only_for_applied_entries(replica, looked_at, overdue, cut):
    compactor = replica.compactor
    compactor.config = CompactionConfig(every_entries=4, kept_entries=1)
    compactor.snapshot_installed(looked_at)
    compactor.overdue = overdue
    replica.applied = 100
    assert compactor.next_cut == cut


def test_the_replay_point_passes_neither_recent_nor_unsynced_entries(replica, monkeypatch):
    assert compact(replica, every_entries=4) == (3, 1)
    monkeypatch.setattr(Raft, "persisted_index", 4)
    assert compact(replica, every_entries=1) == (4, 1)


def test_a_truncation_stores_the_time_and_no_replay_point_that_the_log_implies():
    _, client = tallies("a", nodes=1, shards=1)
    replica = client.node.core.replicas[1]
    turn = ReadyBuilder()
    replica.compactor.shrink_log(replica.applied, 0.0, turn)
    client.node.engine.write(turn.batch)
    assert replica.stored.metadata() == ShardMetadata(replica.time_ms)

    replica.compactor.save_metadata(replica.applied, turn := ReadyBuilder())
    client.node.engine.write(turn.batch)
    assert replica.stored.metadata() == ShardMetadata(replica.time_ms)


def test_a_leader_retains_the_log_for_an_interrupted_transfer_until_its_role_changes(replica):
    replica.compactor.retain_for_transfer(2, 3)
    assert compact(replica, kept_entries=0)[1] == 3
    replica.compactor.transfer_ended(2, failed=True)
    assert compact(replica, kept_entries=0)[1] == 3
    replica.compactor.role_changed()
    assert (replica.compactor.retention, compact(replica, kept_entries=0)[1]) == (NOTHING_RETAINED, 5)


def test_no_log_is_truncated_while_a_divergence_is_undecided(replica):
    replica.cache.unready.hold(name(LOW), doubted=True)
    assert compact(replica, kept_entries=0) == (0, 0)


def test_a_voter_that_needs_the_disputed_state_has_evidence_only_if_its_snapshot_is_in_flight(replica, monkeypatch):
    monkeypatch.setattr(Raft, "only_snapshot_helps", lambda raft, voter: voter != 4)
    replica.compactor.retain_for_transfer(3, 1)
    assert [has_no_evidence(replica, voter) for voter in (2, 3, 4)] == [True, False, False]


def test_only_the_system_shard_retains_its_log_for_missing_code():
    _, client = tallies("a", nodes=1, shards=1)
    client.result(Kind.SEND, "a", "add", {"amount": 1})
    replicas = client.node.core.replicas
    replicas[SYSTEM_SHARD].services.programs.seeks_code = True
    assert [compact(replicas[shard], kept_entries=0)[1] for shard in (SYSTEM_SHARD, 1)] == [0, replicas[1].applied]


def test_old_entries_are_truncated_by_the_second_cut_unless_apply_is_stalled(replica):
    def cut():
        return replica.compactor.cut_old_log(0.0, ReadyBuilder()), replica.log.snapshot.index

    assert cut() == (False, 0)
    replica.health = STALLED
    assert cut() == (True, 0)
    replica.health = WELL
    assert [cut(), cut()] == [(True, 5), (False, 5)]


def test_a_truncation_that_waits_for_checkpoints_is_repeated_until_it_is_done(replica, monkeypatch):
    def retry():
        replica.compactor.retry_overdue(0.0, ReadyBuilder())
        return replica.compactor.overdue, replica.log.snapshot.index

    with monkeypatch.context() as patch:
        patch.setattr(cache, "TRUNCATION_SAVES_MAX", 0)
        compact(replica, 4)
    replica.health = STALLED
    assert retry() == (4, 3)
    replica.health = WELL
    assert retry() == (0, 4)


def test_a_truncation_is_overdue_only_for_checkpoints_that_lack_its_entries(replica, monkeypatch):
    monkeypatch.setattr(cache, "TRUNCATION_SAVES_MAX", 0)
    for old, overdue in (3, 0), (4, 4):
        compact(replica, old)
        assert replica.compactor.overdue == overdue


def test_a_shrinking_log_ends_the_wait_for_followers_that_need_a_snapshot(replica, monkeypatch):
    failed = []
    monkeypatch.setattr(Raft, "behind", [2])
    monkeypatch.setattr(ShardReplica, "snapshot_failed", lambda replica, peer, *_: failed.append(peer))
    for _ in range(2):
        assert replica.compactor.shrink_log(3, 0.0, ReadyBuilder())
        assert (failed, replica.log.snapshot.index) == ([2], 3)


def test_a_compaction_that_gets_no_further_writes_nothing(replica):
    compact(replica, every_entries=4)
    replica.compactor.compact(0.0, turn := ReadyBuilder())
    assert turn.empty
