"""Tests for applying a split entry: when apply waits, and which child replica it creates."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.ids import SYSTEM_SHARD
from cluster.raft.messages import Configuration, HardState, SnapshotMeta
from cluster.shard import split
from cluster.shard.health import WELL
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Placement, Shard, Split
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import SEMANTICS_MIN, SplitEntry, encode_split
from cluster.shard.persistence.split_data import NO_HEIR
from tests.shard.stand_ins import with_real

SPLIT, INDEX, TERM = Split(1, 50, 2), 10, 3
MEMBERS = Configuration((1, 2), highest=4, places=((1, "n1"), (2, "n2")))


@pytest.fixture
def parent(monkeypatch):
    """Replica 1 on node n1 of a shard with the hashes from 10 to 90. It has copied the documents that move."""
    staging = Mock(split=SPLIT, superseded=False, ready=True, copied=True, awaited=False)
    replica = Mock(id=1, replica=1, node="n1", leads=False, health=WELL, child=None, interval_changed=False, split_staging=None)
    replica.shard, replica.staging, replica.log = Shard(1, 10, 90, 1, ()), staging, {0: MEMBERS}
    replica.cache = Mock(interval=(10, 90))
    replica.stored = Mock(clears=False, lacking=None, leaving=None, prepare=Mock(return_value=staging))
    replica.proposer.proposals.has_split = False
    replica.raft.configuration = MEMBERS
    replica.raft.configuration_at = lambda index: replica.log[max(each for each in replica.log if each <= index)]
    monkeypatch.setattr(split, "found_stored", replica.found_stored)
    return with_real(replica, "note_health", "stage_split", "note_child", "narrow")


def apply_split(parent, members=MEMBERS, end=90):
    return split.apply_split(parent, INDEX, TERM, encode_split(SplitEntry(SEMANTICS_MIN, SPLIT, end, members)), ReadyBuilder())


@pytest.mark.parametrize(("end", "lacking", "leads"), [(80, None, True), (99, "history", False)])
def test_the_child_continues_after_the_split_entry_with_the_same_term_and_voters(parent, end, lacking, leads):
    parent.stored.lacking, parent.leads = lacking, leads
    assert apply_split(parent, end=end)

    shard = Shard(2, 50, min(end, 90), 1, (Placement(1, "n1"), Placement(2, "n2")), INDEX)
    assert parent.child == split.Child(SPLIT, shard, 1, MEMBERS, TERM, leads)
    _, _, state, snapshot, _, last, _ = parent.found_stored.call_args.args
    assert (state, snapshot, last) == (HardState(TERM, 0), SnapshotMeta(INDEX, TERM, MEMBERS, INDEX), INDEX + bool(lacking))
    assert (parent.shard, parent.interval_changed, parent.split_staging) == (Shard(1, 10, 50, 2, ()), True, None)
    assert (parent.stored.narrow.call_args.args[:2], parent.cache.note_split.call_args.args) == (((10, 50), 2), ("1:50:2:90",))
    assert (parent.staging.finish.called, parent.request_tracker.split_applied.call_args.kwargs) == (True, {"moved": leads})


@pytest.mark.parametrize("interval", [(10, 50), (50, 90)])
def test_a_split_that_the_state_already_includes_moves_nothing(parent, interval):
    parent.cache.interval = interval
    assert (apply_split(parent), parent.child, parent.interval_changed) == (True, None, False)
    assert parent.request_tracker.split_applied.call_args.kwargs == {"moved": False}


def test_apply_waits_for_the_copies_but_its_proposer_only_for_the_last_changes(parent):
    staging = parent.staging
    for has_proposed, ready, copied, clears in (
        (False, False, True, False),
        (True, True, False, False),
        (True, True, True, True),
    ):
        parent.proposer.proposals.has_split, staging.ready, staging.copied = has_proposed, ready, copied
        parent.stored.clears = clears
        assert (apply_split(parent), staging.awaited, parent.child) == (False, True, None)
    for leaving, is_copying in (None, True), (Mock(waits=False), True), (Mock(waits=True), False):
        parent.stored.leaving = leaving
        assert (split.is_copying(parent), split.awaits_release(parent)) == (is_copying, False)

    staging.ready = parent.stored.clears = False
    assert (apply_split(parent), parent.stored.prepare.call_count) == (True, 1)
    parent.split_staging = Mock(split=Split(1, 20, 3))
    assert split.prepare(parent, SPLIT) is staging, "the copies for another split are of no use"


@pytest.mark.parametrize(
    ("before", "recovered", "survivor", "heir"),
    [
        (((2, "n2"), (1, "n1")), (5, INDEX + 1), 9, 1),
        (((2, "n2"), (3, "n1")), (INDEX + 1,), 9, 5),
        (MEMBERS.places, (INDEX + 1,), 8, None),
        (MEMBERS.places, (INDEX,), 9, None),
        (MEMBERS.places, (), 9, None),
    ],
    ids=["was a voter", "was no voter", "another survivor", "recovered earlier", "joined later"],
)
def test_of_the_replicas_that_were_no_voters_only_a_later_survivor_creates_the_child(parent, before, recovered, survivor, heir):
    parent.replica, parent.raft.configuration = 9, Configuration((survivor,), places=((survivor, "n1"),), recovered=recovered)
    parent.log = {0: Configuration((1, 2), places=before), max(recovered, default=0): parent.raft.configuration}
    assert (apply_split(parent), parent.child and parent.child.replica) == (heir is not None, heir)
    assert (split.awaits_release(parent), split.is_copying(parent)) == (heir is None, False)


@pytest.mark.parametrize("is_source", [False, True])
def test_documents_are_dropped_without_a_child_only_if_another_copy_is_known(parent, is_source):
    parent.log, parent.raft.configuration = (
        {0: Configuration((2,)), 11: Configuration((1,))},
        Configuration((1,), recovered=(11,)),
    )
    assert not apply_split(parent, Configuration(()))

    if is_source:
        parent.log[0] = Configuration((1,))
    else:
        parent.staging.superseded = True
    assert (apply_split(parent, Configuration(())), parent.child) == (True, None)
    assert parent.stored.narrow.call_args.args[:2] == ((10, 50), NO_HEIR)


def test_a_split_is_unconfirmed_until_a_shard_of_the_map_starts_at_it(parent):
    def is_unconfirmed(starts, end, epoch=1):
        shards = [Shard(1, start, 0, 1, ()) for start in starts]
        parent.services.metadata.current.shard_map = SimpleNamespace(shards=shards) if starts else None
        parent.cache.interval, parent.shard = (0, end), Shard(1, 0, end, epoch, ())
        return split.is_unconfirmed(parent)

    assert [is_unconfirmed([0, 50], end) for end in (49, 50, 51, HASH_SPACE)] == [True, False, True, False]
    assert [is_unconfirmed([], 50, epoch) for epoch in (1, 2)] == [False, True]
    parent.id = SYSTEM_SHARD
    assert not is_unconfirmed([0], 50)


def test_the_child_has_no_learners():
    assert split.voters_alone(Configuration((1, 2), (3,), highest=4, places=(*MEMBERS.places, (3, "n3")))) == MEMBERS
