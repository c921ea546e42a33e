"""Tests for the bound on the entries that a replica may have applied before a power loss."""

from types import SimpleNamespace as Stub

import pytest

from cluster.raft.messages import AppendEntries
from cluster.shard.faults.power_loss import AppliedBound
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.memory import MemoryEngine


def find_bound(bound):
    return max(index for index in range(100) if bound.may_have_applied(index))


def hear(bound, term=2, commit=5, entry_term=2):
    raft = Stub(term=2, commit_index=5, term_of=lambda index: entry_term)
    bound.note_leader_commit(raft, AppendEntries(term, 0, 0, commit, []))


@pytest.mark.parametrize(("message", "expected"), [({}, 5), ({"term": 1}, 99), ({"commit": 4}, 99), ({"entry_term": 1}, 99)])
def test_only_a_commit_in_the_current_leaders_term_is_a_bound(message, expected):
    bound = AppliedBound(CheckpointStore(MemoryEngine(), 1), 3)
    hear(bound, **message)

    assert find_bound(bound) == expected


def test_the_first_bound_is_stored_once_and_lasts_until_the_next_power_loss():
    engine, batch, later = MemoryEngine(), Batch(), Batch()
    records = CheckpointStore(engine, 1)
    bound = AppliedBound(records, 3)
    bound.log_changed(later)

    bound.note_election(Stub(last_index=4))
    bound.note_election(Stub(last_index=8))
    hear(bound)
    bound.log_changed(batch)
    engine.write(batch)

    for each in (bound, AppliedBound(records, 3)):
        each.log_changed(later)
        assert (find_bound(each), later.operations) == (4, [])
    assert find_bound(AppliedBound(records, 4)) == 99
